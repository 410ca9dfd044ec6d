package main

import (
	"bytes"
	"encoding/csv"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/gossip/sim"
	"github.com/meshkv/meshkv/internal/base/plot"
)

const ours = "meshkv"

// A table holds the contents of one CSV file.
type table struct {
	name string
	head []string
	rows [][]string
}

func (t *table) write(dir string) error {
	var b bytes.Buffer
	_ = csv.NewWriter(&b).WriteAll(append([][]string{t.head}, t.rows...)) // writing to a bytes.Buffer cannot fail
	return os.WriteFile(filepath.Join(dir, t.name+".csv"), b.Bytes(), 0o644)
}

func write(dir, name string, figure interface{ WriteSVG(io.Writer) error }) error {
	var b bytes.Buffer
	if err := figure.WriteSVG(&b); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, name+".svg"), b.Bytes(), 0o644)
}

func ms(d time.Duration) string { return fmt.Sprintf("%.3f", d.Seconds()*1000) }

func spreadHead() []string {
	return []string{
		"system", "nodes", "ops", "share", "p50_ms", "p90_ms", "p99_ms", "max_ms", "last_p50_ms", "last_p99_ms",
		"copies", "op_bytes_per_node_and_op", "other_bytes_per_node_and_s", "crossings_per_op", "crossing_bytes_per_op",
	}
}

func spreadRow(o sim.Outcome) []string {
	s := o.Spread
	op, rest := perNode(o)
	crossings, bytes := "", "" // left empty for the models of other protocols
	if o.Written > 0 {
		ops, all := o.Crossings()
		crossings, bytes = fmt.Sprintf("%.2f", ops), fmt.Sprintf("%.0f", all)
	}
	return []string{
		o.Scenario, fmt.Sprint(o.Nodes), fmt.Sprint(s.Ops), fmt.Sprintf("%.5f", s.Share), ms(s.P50), ms(s.P90), ms(s.P99), ms(s.Max),
		ms(s.Last50), ms(s.Last99), fmt.Sprintf("%.4f", o.Copies), fmt.Sprintf("%.0f", op), fmt.Sprintf("%.1f", rest),
		crossings, bytes,
	}
}

// perNode returns each node's average traffic: the bytes of op messages per op, and the
// bytes of all other messages per second.
func perNode(o sim.Outcome) (op, rest float64) {
	for k, b := range o.Traffic.Bytes {
		if sim.KindName(k) == "op" {
			op = float64(b) / float64(o.Nodes) / float64(max(o.Spread.Ops, 1))
		} else {
			rest += float64(b) / float64(o.Nodes) / o.Over.Seconds()
		}
	}
	return op, rest
}

func systems(outcomes []sim.Outcome) (names []string) {
	for _, o := range outcomes {
		if !slices.Contains(names, o.Scenario) {
			names = append(names, o.Scenario)
		}
	}
	return names
}

func propagationChart(outcomes []sim.Outcome) *plot.Chart {
	c := &plot.Chart{
		Title: "Propagation delay by cluster size",
		Note:  "Isolated puts in an idle cluster on a simulated LAN (0.2 to 0.5 ms one way). Lower is better.",
		X:     plot.Axis{Label: "nodes", Log: true, Format: plot.Count},
		Y:     plot.Axis{Label: "time since the put", Log: true, Format: plot.Seconds},
	}
	for i, name := range systems(outcomes) {
		p50 := plot.Series{Name: name + ", p50", Color: i, Dots: true, Wide: name == sim.NetworkDB.Name}
		p99 := plot.Series{Name: name + ", p99", Color: i, Dots: true, Dash: true, Wide: name == sim.NetworkDB.Name}
		for _, o := range outcomes {
			if o.Scenario == name {
				p50.Points = append(p50.Points, plot.Point{X: float64(o.Nodes), Y: o.Spread.P50.Seconds()})
				p99.Points = append(p99.Points, plot.Point{X: float64(o.Nodes), Y: o.Spread.P99.Seconds()})
			}
		}
		c.Series = append(c.Series, p50, p99)
	}
	return c
}

func reachChart(curves map[string][]*sim.Probe, nodes int) *plot.Chart {
	c := &plot.Chart{
		Title: fmt.Sprintf("Nodes that a put has reached, of %s", plot.Count(float64(nodes))),
		Note:  "Mean over isolated puts in an idle cluster on a simulated LAN (0.2 to 0.5 ms one way).",
		X:     plot.Axis{Label: "time since the put", Log: true, Format: plot.Seconds},
		Y:     plot.Axis{Label: "share of nodes reached (%)", Max: 100, Min: 0},
	}
	for i, name := range []string{ours, sim.NetworkDB.Name, sim.Piggyback.Name, sim.PushPull.Name} {
		var all []int64
		for _, p := range curves[name] {
			all = append(all, p.Delays...)
		}
		slices.Sort(all)
		s := plot.Series{Name: name, Color: i, Wide: name == sim.NetworkDB.Name}
		total := float64(len(curves[name])) * float64(nodes-1)
		for k := range 201 {
			if len(all) == 0 {
				break
			}
			j := min(k*len(all)/200, len(all)-1)
			s.Points = append(s.Points, plot.Point{X: float64(all[j]) / 1e9, Y: 100 * float64(j+1) / total})
		}
		c.Series = append(c.Series, s)
	}
	return c
}

func learningChart(copies []float64) *plot.Chart {
	s := plot.Series{Name: "one origin, 64 nodes", Dots: true}
	for i, v := range copies {
		s.Points = append(s.Points, plot.Point{X: float64(i + 1), Y: v})
	}
	return &plot.Chart{
		Title: "Copies of an op per node while the broadcast tree forms",
		Note:  "The first op of an origin floods the links; every duplicate prunes one. The minimum is 1.",
		X:     plot.Axis{Label: "op of that origin", Format: plot.Count},
		Y:     plot.Axis{Label: "copies per node"}, Series: []plot.Series{s},
	}
}

// label returns the scenario's name with its number of nodes, to distinguish runs of
// different sizes.
func label(o sim.Outcome) string {
	return fmt.Sprintf("%s, %s", o.Scenario, plot.Count(float64(o.Nodes)))
}

func writeScenarios(o options, outcomes []sim.Outcome) error {
	all := table{name: "scenarios", head: append(spreadHead(),
		"equal_after_s", "grafts", "sessions", "aborted", "busy", "overflows", "fuse", "queue_max", "inbox_max", "clock_max", "pending_max", "events", "trace")}
	all.head[0] = "scenario"
	kinds := table{name: "bytes", head: []string{"scenario", "nodes", "kind", "messages_per_node", "bytes_per_node"}}
	times := table{name: "timeline", head: []string{
		"scenario", "nodes", "t_s", "differing", "bytes_per_node", "clock_mean", "clock_max", "pending_max", "cells_mean", "links_mean", "queue_max", "inbox_max",
	}}
	for _, out := range outcomes {
		var peak sim.Sizes
		for _, s := range out.Timeline {
			peak.QueuedMax, peak.Inbox = max(peak.QueuedMax, s.QueuedMax), max(peak.Inbox, s.Inbox)
			peak.ClockMax, peak.PendingMax = max(peak.ClockMax, s.ClockMax), max(peak.PendingMax, s.PendingMax)
			times.rows = append(times.rows, []string{
				out.Scenario, fmt.Sprint(out.Nodes), fmt.Sprintf("%.2f", s.At.Seconds()), fmt.Sprint(s.Differing),
				fmt.Sprintf("%.1f", float64(s.Bytes)/float64(out.Nodes)), fmt.Sprintf("%.1f", s.Clock), fmt.Sprint(s.ClockMax),
				fmt.Sprint(s.PendingMax), fmt.Sprintf("%.1f", s.Cells), fmt.Sprintf("%.2f", s.Links), fmt.Sprint(s.QueuedMax), fmt.Sprint(s.Inbox),
			})
		}
		st := out.Stats
		row := append(spreadRow(out), fmt.Sprintf("%.2f", out.Converge.Seconds()))
		for _, v := range []int64{st.GraftsSent, st.SessionsDone, st.SessionsAborted, st.BusySent, st.Overflows, st.FuseBlown,
			int64(peak.QueuedMax), int64(peak.Inbox), int64(peak.ClockMax), int64(peak.PendingMax), int64(out.Events)} {
			row = append(row, fmt.Sprint(v))
		}
		all.rows = append(all.rows, append(row, fmt.Sprintf("%016x", out.Trace)))
		for k := range out.Traffic.Bytes {
			if out.Traffic.Messages[k] > 0 {
				kinds.rows = append(kinds.rows, []string{
					out.Scenario, fmt.Sprint(out.Nodes), sim.KindName(k),
					fmt.Sprintf("%.2f", float64(out.Traffic.Messages[k])/float64(out.Nodes)),
					fmt.Sprintf("%.1f", float64(out.Traffic.Bytes[k])/float64(out.Nodes)),
				})
			}
		}
	}
	for _, t := range []table{all, kinds, times} {
		if err := t.write(o.out); err != nil {
			return err
		}
	}
	for name, figure := range map[string]interface{ WriteSVG(io.Writer) error }{
		"bytes": bytesBars(outcomes), "convergence": convergenceChart(outcomes), "scenarios": scenarioChart(outcomes), "sizes": sizesChart(outcomes),
	} {
		if err := write(o.out, name, figure); err != nil {
			return err
		}
	}
	return nil
}

// groups lists the message kinds that the traffic figure shows separately.
var groups = []string{"op", "ihave", "graft", "prune", "summary", "session", "beacon", "other"}

func bytesBars(outcomes []sim.Outcome) *plot.Bars {
	b := &plot.Bars{
		Title: "Traffic sent per node, by message kind",
		Note:  "Excludes TCP and TLS headers. The number of nodes follows each scenario name.",
		X:     plot.Axis{Label: "bytes per second per node", Format: plot.Bytes}, Parts: groups,
	}
	for _, o := range outcomes {
		parts := make([]float64, len(groups))
		for k, bytes := range o.Traffic.Bytes {
			g := slices.Index(groups, sim.KindName(k))
			if g < 0 {
				g = len(groups) - 1
			}
			parts[g] += float64(bytes) / float64(o.Nodes) / o.Over.Seconds()
		}
		b.Rows = append(b.Rows, plot.Bar{Name: label(o), Parts: parts})
	}
	return b
}

func convergenceChart(outcomes []sim.Outcome) *plot.Chart {
	c := &plot.Chart{
		Title: "Nodes that have not converged after a partition heals",
		Note:  "Both halves received writes. Membership recovers concurrently, starting within 15 s, at 250 members per second.",
		X:     plot.Axis{Label: "since the heal", Format: plot.Seconds},
		Y:     plot.Axis{Label: "share of nodes (%)", Max: 100},
	}
	for _, o := range outcomes {
		if !strings.HasPrefix(o.Scenario, "partition") {
			continue
		}
		s := plot.Series{Name: label(o), Color: len(c.Series), Steps: true, Wide: len(c.Series) == 0}
		end := o.Over - o.Converge
		for _, x := range o.Timeline {
			if x.At >= end {
				s.Points = append(s.Points, plot.Point{X: (x.At - end).Seconds(), Y: 100 * float64(x.Differing) / float64(o.Nodes)})
			}
		}
		c.Series = append(c.Series, s)
	}
	return c
}

// scenarioChart plots the percentiles of propagation delay, with one row per scenario.
func scenarioChart(outcomes []sim.Outcome) *plot.Dots {
	d := &plot.Dots{
		Title: "Propagation delay by scenario",
		Note:  "From each put made during the faults to every running node.",
		X:     plot.Axis{Label: "time since the put", Log: true, Format: plot.Seconds},
		Parts: []string{"p50", "p90", "p99", "max"},
	}
	for _, o := range outcomes {
		s := o.Spread
		d.Rows = append(d.Rows, plot.Bar{Name: label(o), Parts: []float64{s.P50.Seconds(), s.P90.Seconds(), s.P99.Seconds(), s.Max.Seconds()}})
	}
	return d
}

func sizesChart(outcomes []sim.Outcome) *plot.Chart {
	c := &plot.Chart{
		Title: "Clock entries (C) and pending removals (D) over time",
		Note:  "Maximum over all nodes. Solid: C, one entry for each incarnation that wrote. Dashed: D, empty unless removals overtake puts.",
		X:     plot.Axis{Label: "since the scenario started", Format: plot.Seconds},
		Y:     plot.Axis{Label: "entries", Format: plot.Count},
	}
	color := 0
	for _, o := range outcomes {
		if !slices.Contains([]string{"steady load", "crashes", "flapping", "rolling restart", "disk loss"}, o.Scenario) {
			continue
		}
		clock := plot.Series{Name: label(o) + ": C", Color: color, Wide: color == 0}
		pending := plot.Series{Name: label(o) + ": D", Color: color, Dash: true}
		for _, x := range o.Timeline {
			clock.Points = append(clock.Points, plot.Point{X: x.At.Seconds(), Y: float64(x.ClockMax)})
			pending.Points = append(pending.Points, plot.Point{X: x.At.Seconds(), Y: float64(x.PendingMax)})
		}
		c.Series = append(c.Series, clock, pending)
		color++
	}
	return c
}
