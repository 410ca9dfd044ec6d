package main

import (
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/meshkv/meshkv/gossip/sim"
	"github.com/meshkv/meshkv/internal/base/plot"
)

// crossings measures how often an op crosses between zones, for several cluster sizes.
// It uses three zones with 0.5 ms of extra latency between them.
func crossings(o options) error {
	t := table{name: "crossings", head: []string{"nodes", "crossings_per_op", "crossing_bytes_per_op", "last_p50_ms", "last_p99_ms"}}
	for _, n := range []int{9, 17, 30, 100} {
		cfg := o.config(n, 3)
		cfg.Far = 500 * time.Microsecond
		out, _, err := sim.Survey(cfg, o.puts)
		if err != nil {
			return err
		}
		ops, bytes := out.Crossings()
		t.rows = append(t.rows, []string{
			fmt.Sprint(n), fmt.Sprintf("%.2f", ops), fmt.Sprintf("%.0f", bytes), ms(out.Spread.Last50), ms(out.Spread.Last99),
		})
		log.Printf("3 zones, %d nodes: an op crosses %.2f times, %.0f bytes", n, ops, bytes)
	}
	return t.write(o.out)
}

// overload simulates starting many nodes on a single machine with two cores.
func overload(o options) error {
	const cores, length = 2, time.Minute
	t := table{name: "overload", head: []string{"nodes", "saturated_until_s", "false_failures", "push_pulls", "final_load_cores"}}
	c := &plot.Chart{
		Title: fmt.Sprintf("CPU load after starting many nodes on a machine with %d cores", cores),
		Note:  "A node starts every 50 ms. None stops, but a node that answers probes late is declared failed.",
		X:     plot.Axis{Label: "since the first start", Format: plot.Seconds},
		Y:     plot.Axis{Label: "cores in use"},
	}
	for i, n := range []int{100, 150} {
		out, err := sim.RunCrowd(sim.Config{
			Seed: o.seed, Nodes: n, Cores: cores, Keys: 5, ValueBytes: o.value,
		}, length)
		if err != nil {
			return err
		}
		full := "never idle"
		if out.Settled() {
			full = fmt.Sprintf("%.0f", out.Full.Seconds())
		}
		t.rows = append(t.rows, []string{
			fmt.Sprint(n), full, fmt.Sprint(out.Failed), fmt.Sprint(out.Joins), fmt.Sprintf("%.2f", out.Load[len(out.Load)-1]),
		})
		log.Printf("%d nodes on %d cores: saturated until %s s, %d false failure detections", n, cores, full, out.Failed)
		s := plot.Series{Name: fmt.Sprintf("%d nodes", n), Color: i}
		for sec, load := range out.Load {
			s.Points = append(s.Points, plot.Point{X: float64(sec + 1), Y: load})
		}
		c.Series = append(c.Series, s)
	}
	return errors.Join(t.write(o.out), write(o.out, "overload", c))
}
