package commands

import (
	"fmt"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
)

// printEventualHistory prints a node's history of a key in an eventual keyspace. Its
// arguments are the results of a History call.
func (a *app) printEventualHistory(h client.History, err error) error {
	if err != nil {
		return fmt.Errorf("history: %w", err)
	}
	if len(h.Events) == 0 && a.output != formatJSON {
		return fmt.Errorf("history: no events for this key since %s on node %s: %w", display.Timestamp(h.Since), h.Node, client.ErrNotFound)
	}
	switch a.output {
	case formatJSON:
		return a.printJSON(h)
	case formatRaw:
		for _, e := range h.Events {
			if _, err := fmt.Fprintf(a.stdout, "%s\t%s\t%s\n", e.Type, e.Version, e.Origin); err != nil {
				return err
			}
		}
		return nil
	}
	t := display.NewTable(a.stdout, "ARRIVED", "EVENT", "ORIGIN", "LAG", "VALUE", "VERSION", "REMOVED")
	for i, e := range h.Events {
		t.Row(orUnknown(display.Timestamp(e.Arrived)), historyEvent(e), orUnknown(e.Origin), historyLag(e), historyValue(e), orUnknown(e.Version.String()), historyRemoved(e))
		if older := h.Events[min(i+1, len(h.Events)-1)]; e.Value != nil && older.Value != nil {
			t.Continue(4, display.Diff(older.Value, e.Value))
		}
	}
	if err := t.Flush(); err != nil {
		return err
	}
	if h.More {
		fmt.Fprintf(a.stderr, "meshkv: there are more events; raise --limit to see them\n")
	}
	fmt.Fprintf(a.stderr, "meshkv: history at %s since %s\n", h.Node, display.Timestamp(h.Since))
	return nil
}

func orUnknown(text string) string {
	if text == "" {
		return "?"
	}
	return text
}

func historyEvent(e client.HistoryEvent) string {
	if e.Type == client.HistoryPut && !e.Shown {
		return "put, not visible"
	}
	return string(e.Type)
}

func historyLag(e client.HistoryEvent) string {
	if e.Modified.IsZero() || e.Arrived.IsZero() {
		return ""
	}
	return e.Lag().Round(time.Millisecond).String()
}

func historyValue(e client.HistoryEvent) string {
	switch {
	case e.Value != nil:
		return display.Shorten(e.Value)
	case e.Bytes > 0:
		return display.Int(e.Bytes) + " bytes"
	}
	return ""
}

func historyRemoved(e client.HistoryEvent) string {
	var all []string
	for i, v := range e.Removes {
		if i == 3 {
			all = append(all, fmt.Sprintf("and %d more", len(e.Removes)-i))
			break
		}
		all = append(all, v.String())
	}
	return strings.Join(all, " ")
}
