package display

import (
	"fmt"
	"io"
	"iter"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

// WriteEntries writes a listing of a keyspace as a table.
func WriteEntries(w io.Writer, entries iter.Seq2[client.Entry, error]) error {
	t := NewTable(w, "KEY", "VALUE", "ORIGIN", "MODIFIED", "EXPIRES")
	for e, err := range entries {
		if err != nil {
			return fmt.Errorf("ls: %w", err)
		}
		t.Row(e.Key, entryValue(e), e.Origin, Timestamp(e.Modified), Expiry(e.Ephemeral, e.Expires))
	}
	return t.Flush()
}

// entryValue returns an entry's shortened value or, for a data type such as a set, the
// type's name.
func entryValue(e client.Entry) string {
	if e.Type != client.TypeRegister {
		return "(" + e.Type.String() + ")"
	}
	return Shorten(e.Value)
}

// Expiry describes when an entry or element expires: at a time, together with its node,
// or both.
func Expiry(ephemeral bool, expires time.Time) string {
	switch {
	case ephemeral && expires.IsZero():
		return "with its node"
	case ephemeral:
		return "with its node, " + Timestamp(expires)
	}
	return Timestamp(expires)
}

// WriteEvent writes a watch event as one line. It writes nothing for a heartbeat.
func WriteEvent(w io.Writer, ev client.Event) (err error) {
	switch ev.Type {
	case client.EventHeartbeat:
	case client.EventPut:
		_, err = fmt.Fprintf(w, "put     %s  %s  (%s)\n", Printable(ev.Entry.Key), entryValue(ev.Entry), eventSource(ev))
	case client.EventDelete:
		_, err = fmt.Fprintf(w, "delete  %s  (%s)\n", Printable(ev.Entry.Key), eventSource(ev))
	default:
		_, err = fmt.Fprintf(w, "%s\n", ev.Type)
	}
	return err
}

// eventSource describes where a change came from: the reason for a deletion, and the
// revision in a strong keyspace or else the writing node.
func eventSource(ev client.Event) string {
	var parts []string
	if ev.Type == client.EventDelete {
		parts = append(parts, string(ev.Reason))
	}
	if v := ev.Entry.Version; v.Inc == 0 && !v.IsZero() {
		parts = append(parts, "revision "+v.String())
	} else if ev.Type == client.EventPut {
		parts = append(parts, "by "+Printable(ev.Entry.Origin))
	}
	return strings.Join(parts, ", ")
}

// Readiness returns "ready" or "not ready" for a node's status.
func Readiness(st client.Status) string {
	if st.Ready {
		return "ready"
	}
	return "not ready"
}
