package overview

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
)

func (l *Activity) alive() (n int) {
	for _, node := range l.Nodes {
		if node.Status == client.MemberAlive {
			n++
		}
	}
	return n
}

// requestRate formats the total request rate, unless no node has reported its own.
func (l *Activity) requestRate() string {
	return display.Unless(!slices.ContainsFunc(l.Nodes, func(n nodeLoad) bool { return !n.RequestsUnknown }), perSecond(l.Requests))
}

// Line summarizes the activity in one line, for output that is not a terminal.
func (l *Activity) Line() string {
	return fmt.Sprintf("nodes=%d/%d requests/s=%s latency=%s writes/s=%s lag_p99=%s keyspaces=%d warnings=%d",
		l.alive(), len(l.Nodes), l.requestRate(), inMillis(l.Latency), perSecond(l.Writes), inMillis(l.Lag), len(l.Keyspaces), len(l.Warnings))
}

// Page renders the activity for a terminal of the given size, leaving the last row
// empty.
func (l *Activity) Page(now time.Time, width, height int) string {
	var b bytes.Buffer
	fmt.Fprintln(&b, clip(fmt.Sprintf("%s  %d of %d nodes alive  %s requests/s, %s each  %s writes/s", now.Format(time.TimeOnly), l.alive(), len(l.Nodes),
		l.requestRate(), inMillis(l.Latency), perSecond(l.Writes)), width))
	warnings := min(len(l.Warnings), max(height/6, 1))
	for _, text := range l.Warnings[:warnings] {
		fmt.Fprintln(&b, clip("! "+display.Printable(text), width))
	}
	if more := len(l.Warnings) - warnings; more > 0 {
		fmt.Fprintln(&b, clip(fmt.Sprintf("! and %d more: 'meshkv doctor' names the causes", more), width))
	}
	// Count the rows left for data. Five rows are reserved: two blank lines, two table
	// headers and the empty last row.
	left := max(height-bytes.Count(b.Bytes(), []byte("\n"))-5, 2)
	rows := [][]string{{"NODE", "STATUS", "REQ/S", "LATENCY", "WRITES/S", "LAG P99", "MEMORY", "RTT", "LINKS", "QUEUED"}}
	nodes, shown, note := l.Nodes, min(len(l.Nodes), max(left-len(l.Keyspaces), left/2)), ""
	if shown < len(nodes) {
		nodes, note = l.rankNodes(shown)
	}
	for _, n := range nodes {
		row := []string{display.ShortName(n.Name), string(n.Status)}
		if n.Asked {
			row = append(row, display.Unless(n.RequestsUnknown, perSecond(n.Requests)), inMillis(n.Latency), display.Unless(n.WritesUnknown, perSecond(n.Writes)),
				inMillis(n.Lag), display.Unless(n.Memory == 0, display.Size(n.Memory)), inMillis(n.RTT), display.Int(n.Links), display.Thousands(n.Queued))
		}
		rows = append(rows, row)
	}
	b.WriteString(clip(note, width) + "\n" + columns(rows, shown, width))
	rows = [][]string{{"KEYSPACE", "KEYS", "WRITES/S", "STATE", "LAG P99", "SIZE"}}
	for _, k := range l.Keyspaces {
		rows = append(rows, []string{display.ShortName(k.Name), display.Unless(k.SizeUnknown, display.Thousands(k.Keys)), perSecond(k.Writes), string(k.State),
			inMillis(k.Lag), display.Unless(k.SizeUnknown, display.Size(k.Bytes))})
	}
	b.WriteString("\n" + columns(rows, min(len(l.Keyspaces), left-shown), width))
	return b.String()
}

// rankNodes selects n nodes for a page that cannot show all, and returns a note that says so.
// Nodes that did not respond take up to half of the rows, and the busiest nodes the rest.
func (l *Activity) rankNodes(n int) (nodes []nodeLoad, note string) {
	silent := slices.DeleteFunc(slices.Clone(l.Nodes), func(n nodeLoad) bool { return n.Asked })
	busy := slices.DeleteFunc(slices.Clone(l.Nodes), func(n nodeLoad) bool { return !n.Asked })
	slices.SortStableFunc(busy, func(a, b nodeLoad) int {
		return cmp.Or(cmp.Compare(b.Requests, a.Requests), cmp.Compare(b.Writes, a.Writes))
	})
	note = fmt.Sprintf("showing %d of %d nodes; %d did not respond. Select others with --filter", n, len(l.Nodes), len(silent))
	return slices.Concat(silent[:min(len(silent), max(n/2, n-len(busy)))], busy)[:n], note
}

// columns formats rows as a table with aligned columns. rows[0] is the header, and
// shown is the number of data rows to include. Columns are dropped from the right until
// the table fits in width.
func columns(rows [][]string, shown, width int) string {
	const gap = 2
	rows = rows[:shown+1]
	lines := make([]string, len(rows))
	for c, used := 0, 0; c < len(rows[0]); c++ {
		wide := 0
		for _, row := range rows {
			if c < len(row) {
				wide = max(wide, utf8.RuneCountInString(row[c]))
			}
		}
		if c > 0 && used+gap+wide > width {
			break
		}
		for i, row := range rows {
			if c < len(row) {
				lines[i] += strings.Repeat(" ", used-utf8.RuneCountInString(lines[i])+gap*min(c, 1)) + row[c]
			}
		}
		used += gap*min(c, 1) + wide
	}
	for i := range lines {
		lines[i] = clip(lines[i], width)
	}
	return strings.Join(lines, "\n") + "\n"
}

// clip truncates a line to width columns.
func clip(line string, width int) string {
	if runes := []rune(line); len(runes) > width {
		return string(runes[:max(width-1, 0)]) + "…"
	}
	return line
}

// perSecond formats a rate, with one decimal if it is below 10.
func perSecond(rate float64) string {
	if rate > 0 && rate < 10 {
		return fmt.Sprintf("%.1f", rate)
	}
	return display.Thousands(int64(rate + 0.5))
}

// inMillis formats a duration given in milliseconds, or "-" for zero.
func inMillis(ms float64) string {
	if ms == 0 {
		return "-"
	}
	return display.Duration(time.Duration(ms * float64(time.Millisecond)))
}
