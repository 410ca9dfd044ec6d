//go:build linux

// Command bench measures service discovery in meshkv and in Consul. It runs a cluster of
// each, with three servers and two other agents, in a network namespace that has only a
// loopback interface. The products take turns, and each figure is the median of the rounds.
//
//	go -C compat/consul run ./bench latency
//
// The benchmarks are latency, scale and dns. The benchmark fleet starts a new cluster of 100
// agents for each round. The scenario outage runs once, and reports what
// DNS answers while all servers are down. The programs consul and nft must be in PATH.
// Set MESH_BINARY to measure that binary instead of the working tree.
package main

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
	"github.com/meshkv/meshkv/compat/internal/suite"
)

var (
	rounds    = flag.Int("rounds", 5, "rounds for each product")
	window    = flag.Duration("time", 2*time.Second, "length of one measurement; scale measures CPU time for 8 times as long, and fleet for 10 times")
	services  = flag.Int("services", 1000, "services of the scale benchmark; each has 10 instances and 2 blocking queries")
	fleetSize = flag.Int("agents", 100, "agents of the fleet benchmark, including three servers")
	base      = flag.String("base", "", "absolute path of another meshkv binary, such as a release, that fleet runs too")
	secured   = flag.Bool("secured", false, "run meshkv with TLS and access tokens in the fleet benchmark, and omit Consul")
	picture   = flag.String("svg", "", "file in which outage draws its result")
)

// A figure is one result of one round.
type figure struct {
	name  string
	value float64
}

// A benchmark prepares a cluster, and returns the function that measures one round.
type benchmark func(c *testbed.Cluster) (round func() ([]figure, error), err error)

// Clients write at the first agent that is not a server, and read at the second.
const writer, reader = 3, 4

func main() {
	flag.Parse()
	run := map[string]func() error{
		"latency": func() error { return compare(products(onFiveNodes(latency))) },
		"scale":   func() error { return compare(products(onFiveNodes(scale))) },
		"dns":     func() error { return compare(products(onFiveNodes(dnsRate))) },
		"fleet":   compareFleets,
		"outage":  func() error { return outage(*picture) },
	}[flag.Arg(0)]
	fleetFits := *fleetSize >= writer+2 && *fleetSize <= 254 // the addresses of one /24
	if run == nil || flag.NArg() != 1 || *rounds < 1 || *services < 1 || !fleetFits {
		fmt.Fprintln(os.Stderr, "usage: bench [flags] latency|scale|dns|fleet|outage")
		os.Exit(1)
	}
	suite.Main(suite.Options{}, func() int {
		if err := run(); err != nil {
			fmt.Fprintln(os.Stderr, "bench:", err)
			return 1
		}
		return 0
	})
}

// onFiveNodes returns a function that runs one round of b. Each product keeps its cluster
// from one round to the next.
func onFiveNodes(b benchmark) func(testbed.Product) ([]figure, error) {
	prepared := make(map[testbed.Product]func() ([]figure, error))
	return func(p testbed.Product) ([]figure, error) {
		if prepared[p] == nil {
			c, err := testbed.Start(p, testbed.Shape{Servers: 3, Agents: 2})
			if err != nil {
				return nil, err
			}
			if prepared[p], err = b(c); err != nil {
				return nil, fmt.Errorf("prepare: %w", err)
			}
		}
		return prepared[p]()
	}
}

// A contender is one column of the results.
type contender struct {
	name  string
	round func() ([]figure, error)
}

// products returns the contenders meshkv and Consul.
func products(round func(testbed.Product) ([]figure, error)) []contender {
	return []contender{
		{"meshkv", func() ([]figure, error) { return round(testbed.Meshkv) }},
		{"Consul", func() ([]figure, error) { return round(testbed.Consul) }},
	}
}

// compare runs the contenders in turn, and prints their medians. The first must be meshkv.
func compare(all []contender) error {
	results := make([][][]figure, len(all)) // by contender and round
	for range *rounds {
		for i, c := range all {
			figures, err := c.round()
			if err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}
			results[i] = append(results[i], figures)
		}
	}
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 3, ' ', 0)
	fmt.Fprintf(w, "median of %d rounds\tmeshkv", *rounds)
	for _, c := range all[1:] {
		fmt.Fprintf(w, "\t%s\tmeshkv/%[1]s", c.name)
	}
	for row, f := range results[0][0] {
		ours := medianOf(results[0], row)
		fmt.Fprintf(w, "\n%s\t%.2f", f.name, ours)
		for _, figures := range results[1:] {
			theirs := medianOf(figures, row)
			fmt.Fprintf(w, "\t%.2f\t%.2f", theirs, ours/theirs)
		}
	}
	fmt.Fprintln(w)
	return w.Flush()
}

// medianOf returns the median of one figure over all rounds.
func medianOf(rounds [][]figure, row int) float64 {
	var values []float64
	for _, figures := range rounds {
		values = append(values, figures[row].value)
	}
	return median(values)
}

func median(values []float64) float64 {
	slices.Sort(values)
	return values[len(values)/2]
}
