package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/meshkv/meshkv/client"
)

func (a *app) topCommand() *cobra.Command {
	every := 2 * time.Second
	cmd := &cobra.Command{
		Use:   "top [--every D]",
		Short: "Show live what the cluster does: requests, latency, lag, keyspaces, members",
		Long: "Show live what all nodes do, until interrupted: requests a second and how long they take, writes, lag, keyspaces,\n" +
			"members and warnings. Without a terminal: a line for each interval.",
		Args: exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if every < 100*time.Millisecond {
				return usagef("--every %v: 100ms is the shortest interval", every)
			}
			return a.top(cmd.Context(), every)
		},
	}
	cmd.Flags().DurationVar(&every, "every", every, "the interval")
	return a.clientFlags(cmd)
}

// top shows the difference of each two looks at the cluster.
func (a *app) top(ctx context.Context, every time.Duration) error {
	look := func() (*examination, time.Time, error) {
		asking, cancel := a.deadline(ctx)
		defer cancel()
		e, err := a.examine(asking)
		return e, time.Now(), err
	}
	before, then, err := look()
	if err != nil {
		return err
	}
	live := isTerminal(a.stdout) && a.output == formatTable
	tick := time.NewTicker(every)
	defer tick.Stop()
	for first := true; ; first = false {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-tick.C:
		}
		e, now, err := look()
		if err != nil {
			return err
		}
		l := activityOf(before, e, now.Sub(then))
		before, then = e, now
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
			page := strings.ReplaceAll(l.page(now, width, height), "\n", "\x1b[K\n") // written over the last one, which does not flicker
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

// An activity is what a cluster did in an interval.
type activity struct {
	Requests  float64        `json:"requests_per_second"`
	Latency   float64        `json:"latency_ms"` // of a request, on average
	Writes    float64        `json:"writes_per_second"`
	Lag       float64        `json:"lag_p99_ms"` // the highest of all nodes
	Nodes     []nodeLoad     `json:"nodes"`
	Keyspaces []keyspaceLoad `json:"keyspaces"`
	Warnings  []string       `json:"warnings"`
}

type nodeLoad struct {
	Name     string              `json:"name"`
	Status   client.MemberStatus `json:"status"`
	Asked    bool                `json:"asked"` // else nothing more is known
	Requests float64             `json:"requests_per_second"`
	Latency  float64             `json:"latency_ms"`
	Writes   float64             `json:"writes_per_second"`
	Lag      float64             `json:"lag_p99_ms"`
	Memory   int64               `json:"memory_bytes"`
	Links    int                 `json:"links"`
	Queued   int                 `json:"queued"`
	RTT      float64             `json:"rtt_ms"` // from the node that was asked first
}

type keyspaceLoad struct {
	Name   string  `json:"name"`
	Keys   int     `json:"keys"`
	Bytes  int64   `json:"bytes"`
	Writes float64 `json:"writes_per_second"`
	Lag    float64 `json:"lag_p99_ms"`
	State  string  `json:"state"` // where it is worst
	worry  int
}

// activityOf compares two looks at the same cluster. A node that has started again between them begins at zero.
func activityOf(before, now *examination, took time.Duration) *activity {
	l := &activity{Nodes: []nodeLoad{}, Keyspaces: []keyspaceLoad{}, Warnings: []string{}}
	past := make(map[string]*examined)
	for i := range before.nodes {
		past[before.nodes[i].Name] = &before.nodes[i]
	}
	rate := func(now, before uint64) float64 {
		if now < before || took <= 0 {
			return 0
		}
		return float64(now-before) / took.Seconds()
	}
	spaces := make(map[string]*keyspaceLoad)
	var busy time.Duration // in requests of all nodes
	var requests uint64
	for i := range now.nodes {
		n := &now.nodes[i]
		row := nodeLoad{Name: n.Name, Status: n.Status, Asked: n.err == nil, RTT: millis(n.RTT)}
		old := past[n.Name]
		if old == nil || old.status.Uptime > n.status.Uptime {
			old = &examined{}
		}
		if d, was := n.status.Diagnosis, old.status.Diagnosis; d != nil {
			row.Memory = d.Memory
			if was != nil && d.Requests > was.Requests {
				count, time := d.Requests-was.Requests, d.RequestTime-was.RequestTime
				row.Requests, row.Latency = rate(d.Requests, was.Requests), millis(time)/float64(count)
				busy, requests = busy+time, requests+count
			}
		}
		issued := make(map[string]uint64)
		for _, k := range old.status.Keyspaces {
			issued[k.Name] = k.OpsIssued
		}
		for _, k := range n.status.Keyspaces {
			if strings.HasPrefix(k.Name, "_") { // the system's own
				continue
			}
			s := spaces[k.Name]
			if s == nil {
				s = &keyspaceLoad{Name: k.Name, worry: -1}
				spaces[k.Name] = s
			}
			writes := 0.0
			if was, known := issued[k.Name]; known {
				writes = rate(k.OpsIssued, was)
			}
			row.Writes += writes
			row.Queued += k.QueuedOps
			row.Lag = max(row.Lag, millis(k.Lag.P99))
			s.Writes, s.Keys, s.Bytes, s.Lag = s.Writes+writes, max(s.Keys, k.Keys), max(s.Bytes, k.Bytes), max(s.Lag, millis(k.Lag.P99))
			if w := worry(k); w > s.worry {
				s.worry, s.State = w, stateOf(k)
			}
		}
		revisions := make(map[string]uint64)
		for _, k := range old.status.Strong {
			revisions[k.Name] = k.Revision
		}
		for _, k := range n.status.Strong { // every node sees the same writes
			s := spaces[k.Name]
			if s == nil {
				s = &keyspaceLoad{Name: k.Name}
				spaces[k.Name] = s
			}
			if was, known := revisions[k.Name]; known {
				s.Writes = max(s.Writes, rate(k.Revision, was))
			}
			if s.State = "strong"; k.Role != "copy" && k.Leader == "" {
				s.State, s.worry = "no leader", 4
			}
		}
		row.Links = len(n.status.Links)
		for _, text := range n.status.Warnings {
			l.Warnings = append(l.Warnings, n.Name+": "+text)
		}
		l.Nodes = append(l.Nodes, row)
		l.Requests, l.Writes, l.Lag = l.Requests+row.Requests, l.Writes+row.Writes, max(l.Lag, row.Lag)
	}
	if requests > 0 {
		l.Latency = millis(busy) / float64(requests)
	}
	for _, name := range sortedKeys(spaces) {
		l.Keyspaces = append(l.Keyspaces, *spaces[name])
	}
	slices.SortStableFunc(l.Keyspaces, func(a, b keyspaceLoad) int {
		return cmp.Or(cmp.Compare(b.worry/2, a.worry/2), cmp.Compare(b.Writes, a.Writes))
	})
	return l
}

func (l *activity) alive() (n int) {
	for _, node := range l.Nodes {
		if node.Status == client.MemberAlive {
			n++
		}
	}
	return n
}

// line is all in one line.
func (l *activity) line() string {
	return fmt.Sprintf("nodes=%d/%d requests/s=%s latency=%s writes/s=%s lag_p99=%s keyspaces=%d warnings=%d",
		l.alive(), len(l.Nodes), perSecond(l.Requests), inMillis(l.Latency), perSecond(l.Writes), inMillis(l.Lag), len(l.Keyspaces), len(l.Warnings))
}

// page fills a terminal of that size, but for its last row.
func (l *activity) page(now time.Time, width, height int) string {
	var b bytes.Buffer
	fmt.Fprintln(&b, clip(fmt.Sprintf("%s  %d of %d nodes alive  %s requests/s, %s each  %s writes/s", now.Format(time.TimeOnly), l.alive(), len(l.Nodes),
		perSecond(l.Requests), inMillis(l.Latency), perSecond(l.Writes)), width))
	warnings := min(len(l.Warnings), max(height/6, 1))
	for _, text := range l.Warnings[:warnings] {
		fmt.Fprintln(&b, clip("! "+printable(text), width))
	}
	if more := len(l.Warnings) - warnings; more > 0 {
		fmt.Fprintln(&b, clip(fmt.Sprintf("! and %d more: 'meshkv doctor' names the causes", more), width))
	}
	left := max(height-bytes.Count(b.Bytes(), []byte("\n"))-5, 2) // empty rows and heads, and the last row
	rows := [][]string{{"NODE", "STATUS", "REQ/S", "LATENCY", "WRITES/S", "LAG P99", "MEMORY", "RTT", "LINKS", "QUEUED"}}
	for _, n := range l.Nodes {
		row := []string{named(n.Name), string(n.Status)}
		if n.Asked {
			row = append(row, perSecond(n.Requests), inMillis(n.Latency), perSecond(n.Writes), inMillis(n.Lag), size(n.Memory), inMillis(n.RTT), count(n.Links), thousands(n.Queued))
		}
		rows = append(rows, row)
	}
	shown := min(len(l.Nodes), max(left-len(l.Keyspaces), left/2))
	b.WriteString("\n" + columns(rows, shown, width))
	rows = [][]string{{"KEYSPACE", "KEYS", "WRITES/S", "STATE", "LAG P99", "SIZE"}}
	for _, k := range l.Keyspaces {
		rows = append(rows, []string{named(k.Name), thousands(k.Keys), perSecond(k.Writes), k.State, inMillis(k.Lag), size(k.Bytes)})
	}
	b.WriteString("\n" + columns(rows, min(len(l.Keyspaces), left-shown), width))
	return b.String()
}

// columns aligns the head and the first rows below it. Columns that do not fit are left out, from the right.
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

// clip cuts a line to the width of a terminal.
func clip(line string, width int) string {
	if runes := []rune(line); len(runes) > width {
		return string(runes[:max(width-1, 0)]) + "…"
	}
	return line
}

// perSecond is a rate for people.
func perSecond(rate float64) string {
	if rate > 0 && rate < 10 {
		return fmt.Sprintf("%.1f", rate)
	}
	return thousands(int64(rate + 0.5))
}

// inMillis is a number of milliseconds for people.
func inMillis(ms float64) string {
	if ms == 0 {
		return "-"
	}
	return brief(time.Duration(ms * float64(time.Millisecond)))
}
