package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/doctor"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/keyspace"
)

// topNodesPerInterval is how many nodes "top" polls per default interval. It polls more
// nodes less often, so that its load on the cluster does not grow with the cluster.
const topNodesPerInterval = 100

func (a *app) topCommand() *cobra.Command {
	var filter memberFilter
	every := 2 * time.Second
	cmd := &cobra.Command{
		Use:   "top [--every D] [--filter PATTERNS]",
		Short: "Show live request rates, latency and lag for all nodes",
		Long: "Show the live activity of all nodes until you press q: request rate and latency, writes, lag, keyspaces,\n" +
			"members and warnings. Without a terminal, print one line per interval.",
		Example: "  meshkv top\n  meshkv top --every 10s -o json",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if every < 100*time.Millisecond {
				return usererr.Usagef("--every %v: 100ms is the shortest interval", every)
			}
			interval := func(nodes int) time.Duration {
				if cmd.Flags().Changed("every") {
					return every
				}
				return max(every, every*time.Duration(nodes)/topNodesPerInterval)
			}
			if !a.isLiveView() {
				return a.top(cmd.Context(), interval, filter)
			}
			ctx, cancel := context.WithCancelCause(cmd.Context())
			defer cancel(nil)
			defer a.watchKeyboard(cancel)()
			err := a.top(ctx, interval, filter)
			switch cause := context.Cause(ctx); {
			case errors.Is(cause, errQuit):
				return nil
			case cause != nil:
				return cause
			}
			return err
		},
	}
	cmd.Flags().DurationVar(&every, "every", every, "refresh interval; if unset, it grows in proportion to the number of nodes above 100")
	filter.addFlag(cmd, "poll")
	return a.clientFlags(cmd)
}

// isLiveView reports whether "top" redraws a page, rather than printing a line per interval.
func (a *app) isLiveView() bool { return isTerminal(a.stdout) && a.output == formatTable }

// top polls the nodes that match the filter, and prints the activity between consecutive
// polls. The function interval returns the time between polls of a given number of nodes.
func (a *app) top(ctx context.Context, interval func(nodes int) time.Duration, filter memberFilter) error {
	poll := func() (*doctor.Survey, time.Time, error) {
		queryCtx, cancel := a.deadline(ctx)
		defer cancel()
		e, err := doctor.CollectStatus(queryCtx, a.dialer(), filter.matches)
		return e, time.Now(), err
	}
	before, then, err := poll()
	if err != nil {
		return err
	}
	live := a.isLiveView()
	tick := time.NewTicker(interval(1)) // show the first page early
	defer tick.Stop()
	for first := true; ; first = false {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-tick.C:
		}
		tick.Reset(interval(len(before.Nodes)))
		e, now, err := poll()
		if err != nil {
			return err
		}
		l := activityOf(before, e, now.Sub(then))
		before, then = e, now
		a.addStrongSizes(ctx, l)
		switch {
		case live:
			width, height := 80, 24
			if f, ok := a.stdout.(*os.File); ok {
				if w, h, err := term.GetSize(int(f.Fd())); err == nil && w > 0 && h > 0 {
					width, height = w, h
				}
			}
			start := "\x1b[H"
			if first {
				start = "\x1b[2J\x1b[H"
			}
			page := strings.ReplaceAll(l.page(now, width, height), "\n", "\x1b[K\r\n") // overwrite the previous page instead of clearing it, to avoid flicker
			_, err = fmt.Fprint(a.stdout, start+page+"\x1b[J")
		case a.output == formatJSON:
			err = a.printJSON(l)
		default:
			_, err = fmt.Fprintln(a.stdout, now.Format(time.TimeOnly)+" "+l.line())
		}
		if err != nil {
			return err
		}
	}
}

// addStrongSizes fills in the sizes of the strong (Raft) keyspaces, using an extra request
// to the target node. The polled status includes these sizes only for read-only replicas,
// which a cluster that consists only of servers does not have.
func (a *app) addStrongSizes(ctx context.Context, l *activity) {
	_ = a.withNode(ctx, func(ctx context.Context, c remote.Node) error { // if the node is down, the next poll reports it
		infos, err := c.Keyspaces(ctx)
		for _, info := range infos {
			if i := slices.IndexFunc(l.Keyspaces, func(k keyspaceLoad) bool { return k.Name == info.Name }); i >= 0 && info.Mode == modeStrong {
				l.Keyspaces[i].Keys, l.Keyspaces[i].Bytes = info.Keys, info.Bytes
			}
		}
		return err
	})
}

// An activity summarizes the load on a cluster during one interval.
type activity struct {
	Requests  float64        `json:"requests_per_second"`
	Latency   float64        `json:"latency_ms"` // mean latency of a request
	Writes    float64        `json:"writes_per_second"`
	Lag       float64        `json:"lag_p99_ms"` // maximum over all nodes
	Nodes     []nodeLoad     `json:"nodes"`
	Keyspaces []keyspaceLoad `json:"keyspaces"`
	Warnings  []string       `json:"warnings"`
}

type nodeLoad struct {
	Name     string              `json:"name"`
	Status   client.MemberStatus `json:"status"`
	Asked    bool                `json:"asked"` // whether the node responded; if not, its load is unknown
	Requests float64             `json:"requests_per_second"`
	Latency  float64             `json:"latency_ms"`
	Writes   float64             `json:"writes_per_second"`
	Lag      float64             `json:"lag_p99_ms"`
	Memory   int64               `json:"memory_bytes"`
	Links    int                 `json:"links"`
	Queued   int                 `json:"queued"`
	RTT      float64             `json:"rtt_ms"` // measured from the node at --addr
}

type keyspaceLoad struct {
	Name     string        `json:"name"`
	Keys     int           `json:"keys"`
	Bytes    int64         `json:"bytes"`
	Writes   float64       `json:"writes_per_second"`
	Lag      float64       `json:"lag_p99_ms"`
	State    keyspaceState `json:"state"` // the worst state on any node
	severity int
}

// A keyspaceState is a keyspace's state as tables show it.
type keyspaceState string

// MarshalText returns the state's JSON value. Scripts match on these values, so they
// must not change when a table is reworded.
func (s keyspaceState) MarshalText() ([]byte, error) {
	if s == stateDropsHeld {
		return []byte("fuse holds"), nil
	}
	return []byte(s), nil
}

// activityOf computes the activity between two surveys of the same cluster. A node that
// restarted in between is shown with zero rates.
func activityOf(before, now *doctor.Survey, took time.Duration) *activity {
	l := &activity{Nodes: []nodeLoad{}, Keyspaces: []keyspaceLoad{}, Warnings: []string{}}
	past := make(map[string]*doctor.Node)
	for i := range before.Nodes {
		past[before.Nodes[i].Name] = &before.Nodes[i]
	}
	rate := func(now, before uint64) float64 {
		if now < before || took <= 0 {
			return 0
		}
		return float64(now-before) / took.Seconds()
	}
	spaces := make(map[string]*keyspaceLoad)
	var busy time.Duration // total time that all nodes spent on requests
	var requests uint64
	for i := range now.Nodes {
		n := &now.Nodes[i]
		row := nodeLoad{Name: n.Name, Status: n.Status, Asked: n.Err == nil, RTT: display.Millis(n.RTT)}
		old := past[n.Name]
		if old == nil || old.NodeStatus.Uptime > n.NodeStatus.Uptime {
			old = &doctor.Node{}
		}
		if d, was := n.NodeStatus.Diagnosis, old.NodeStatus.Diagnosis; d != nil {
			row.Memory = d.Memory
			if was != nil && d.Requests > was.Requests {
				count, time := d.Requests-was.Requests, d.RequestTime-was.RequestTime
				row.Requests, row.Latency = rate(d.Requests, was.Requests), display.Millis(time)/float64(count)
				busy, requests = busy+time, requests+count
			}
		}
		issued := make(map[string]uint64)
		for _, k := range old.NodeStatus.Keyspaces {
			issued[k.Name] = k.OpsIssued
		}
		for _, k := range n.NodeStatus.Keyspaces {
			if strings.HasPrefix(k.Name, "_") { // skip system keyspaces
				continue
			}
			s := spaces[k.Name]
			if s == nil {
				s = &keyspaceLoad{Name: k.Name, severity: -1}
				spaces[k.Name] = s
			}
			writes := 0.0
			if was, known := issued[k.Name]; known {
				writes = rate(k.OpsIssued, was)
			}
			row.Writes += writes
			row.Queued += k.QueuedOps
			row.Lag = max(row.Lag, display.Millis(k.Lag.P99))
			s.Writes, s.Keys, s.Bytes, s.Lag = s.Writes+writes, max(s.Keys, k.Keys), max(s.Bytes, k.Bytes), max(s.Lag, display.Millis(k.Lag.P99))
			if w := severity(k); w > s.severity {
				s.severity, s.State = w, keyspaceState(stateOf(k))
			}
		}
		revisions := make(map[string]uint64)
		for _, k := range old.NodeStatus.Strong {
			revisions[k.Name] = k.Revision
		}
		for _, k := range n.NodeStatus.Strong { // all replicas see the same writes, so use the maximum rather than the sum
			s := spaces[k.Name]
			if s == nil {
				s = &keyspaceLoad{Name: k.Name}
				spaces[k.Name] = s
			}
			if was, known := revisions[k.Name]; known {
				s.Writes = max(s.Writes, rate(k.Revision, was))
			}
			if s.State = "strong"; k.Role != "copy" && k.Leader == "" {
				s.State, s.severity = "no leader", 4
			}
		}
		row.Links = len(n.NodeStatus.Links)
		for _, text := range n.NodeStatus.Warnings {
			l.Warnings = append(l.Warnings, n.Name+": "+text)
		}
		l.Nodes = append(l.Nodes, row)
		l.Requests, l.Writes, l.Lag = l.Requests+row.Requests, l.Writes+row.Writes, max(l.Lag, row.Lag)
	}
	foldMirrors(spaces)
	if requests > 0 {
		l.Latency = display.Millis(busy) / float64(requests)
	}
	for _, name := range slices.Sorted(maps.Keys(spaces)) {
		l.Keyspaces = append(l.Keyspaces, *spaces[name])
	}
	slices.SortStableFunc(l.Keyspaces, func(a, b keyspaceLoad) int {
		return cmp.Or(cmp.Compare(b.severity/2, a.severity/2), cmp.Compare(b.Writes, a.Writes))
	})
	return l
}

// foldMirrors merges the two table rows of a strong keyspace: one for the keyspace and one
// for its mirror (read-only replica). Only the mirror's row has a size and a lag, so
// foldMirrors copies them to the keyspace's row. It then removes the mirror's row, unless
// that row shows a problem.
func foldMirrors(spaces map[string]*keyspaceLoad) {
	for name, s := range spaces {
		if m := spaces[name+keyspace.MirrorSuffix]; m != nil {
			s.Keys, s.Bytes, s.Lag = m.Keys, m.Bytes, m.Lag
			if m.severity < 2 {
				delete(spaces, m.Name)
			}
		}
	}
}

func (l *activity) alive() (n int) {
	for _, node := range l.Nodes {
		if node.Status == client.MemberAlive {
			n++
		}
	}
	return n
}

// line summarizes the activity in one line, for output that is not a terminal.
func (l *activity) line() string {
	return fmt.Sprintf("nodes=%d/%d requests/s=%s latency=%s writes/s=%s lag_p99=%s keyspaces=%d warnings=%d",
		l.alive(), len(l.Nodes), perSecond(l.Requests), inMillis(l.Latency), perSecond(l.Writes), inMillis(l.Lag), len(l.Keyspaces), len(l.Warnings))
}

// page renders the activity for a terminal of the given size, leaving the last row
// empty.
func (l *activity) page(now time.Time, width, height int) string {
	var b bytes.Buffer
	fmt.Fprintln(&b, clip(fmt.Sprintf("%s  %d of %d nodes alive  %s requests/s, %s each  %s writes/s", now.Format(time.TimeOnly), l.alive(), len(l.Nodes),
		perSecond(l.Requests), inMillis(l.Latency), perSecond(l.Writes)), width))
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
		row := []string{shortName(n.Name), string(n.Status)}
		if n.Asked {
			row = append(row, perSecond(n.Requests), inMillis(n.Latency), perSecond(n.Writes), inMillis(n.Lag), display.Size(n.Memory), inMillis(n.RTT), display.Int(n.Links), display.Thousands(n.Queued))
		}
		rows = append(rows, row)
	}
	b.WriteString(clip(note, width) + "\n" + columns(rows, shown, width))
	rows = [][]string{{"KEYSPACE", "KEYS", "WRITES/S", "STATE", "LAG P99", "SIZE"}}
	for _, k := range l.Keyspaces {
		rows = append(rows, []string{shortName(k.Name), display.Thousands(k.Keys), perSecond(k.Writes), string(k.State), inMillis(k.Lag), display.Size(k.Bytes)})
	}
	b.WriteString("\n" + columns(rows, min(len(l.Keyspaces), left-shown), width))
	return b.String()
}

// rankNodes selects n nodes for a page that cannot show all, and returns a note that says so.
// Nodes that did not respond take up to half of the rows, and the busiest nodes the rest.
func (l *activity) rankNodes(n int) (nodes []nodeLoad, note string) {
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
