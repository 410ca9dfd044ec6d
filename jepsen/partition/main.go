//go:build linux

// Command partition checks that meshkv stays available during a network partition and
// converges afterward, within fixed time limits. It is a scripted test on the main harness
// (package campaign): one fault lasts for the whole workload, and the clients know which
// side of it they are on, so the checker can compute the exact set of legal final values.
//
// By default the cluster is split in two while clients put and delete keys on both sides.
// The run passes if:
//
//   - every node serves reads and writes throughout;
//   - digests are equal within 5 s of healing, or 30 s with more than 5 nodes;
//   - no deleted or replaced value is resurrected, and no delete removes a value that it
//     had not observed;
//   - with --strong, exactly one side accepts writes to a strong keyspace, and every node
//     serves that keyspace within a minute of healing.
//
// With --trouble the network fails partially instead: it loses packets, or drops one
// direction or one of TCP and UDP, on all links, on one link, or around one node; or it
// isolates one node. Every node must serve throughout. Nodes that can reach each other must
// converge during the fault and, if they are a majority, replicate each write to a majority
// in time. Within 30 s of healing, all nodes must converge, be ready, and see each other.
//
// A fault that dropped no packets proves nothing, so the verdict is then UNKNOWN.
//
// Exit codes: 0 pass, 1 any other verdict or an error, 2 usage, 77 unsupported on this
// machine or for this user.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/process"
)

func main() { process.Main(command) }

func command(ctx context.Context, args []string, out, progress io.Writer) int {
	var o options
	flags := flag.NewFlagSet("partition", flag.ContinueOnError)
	flags.SetOutput(progress)
	flags.DurationVar(&o.duration, "duration", 60*time.Second, "how long the fault lasts")
	flags.IntVar(&o.nodes, "nodes", 5, "number of nodes, 2 to 80")
	flags.Uint64Var(&o.seed, "seed", 0, "seed for the sides and the workload (0: random, printed)")
	flags.StringVar(&o.binary, "binary", "", "meshkv binary (default: $MESH_BINARY, or go build ./cmd/meshkv)")
	flags.IntVar(&o.clients, "clients", 3, "clients per node, 0 to 10, in addition to one that probes its availability")
	flags.DurationVar(&o.pace, "pace", 50*time.Millisecond, "delay between a client's operations")
	flags.BoolVar(&o.strong, "strong", false, "also write to a strong keyspace with 5 voters during the partition; no effect with --trouble")
	flags.IntVar(&o.slack, "slack", 1, "factor by which to relax the time limits on a busy machine")
	var names []string
	for _, t := range troubles() {
		names = append(names, t.fault)
	}
	which := flags.String("trouble", "", "fault to inject instead of the partition: "+strings.Join(names, ", ")+", or all")
	if err := flags.Parse(args); errors.Is(err, flag.ErrHelp) {
		return 0
	} else if err != nil {
		return 2
	}
	if flags.NArg() > 0 || o.nodes < 2 || o.nodes > 80 || o.duration < time.Second || o.clients < 0 || o.clients > 10 || o.slack < 1 || o.pace < time.Millisecond || o.strong && o.nodes < strongVoters {
		fmt.Fprintln(progress, "partition: invalid usage; want 2 to 80 nodes (at least 5 with --strong), 0 to 10 clients, a duration of at least 1s, a pace of at least 1ms, a slack of at least 1, and no arguments")
		return 2
	}
	runs := []scenario{partition}
	if *which != "" {
		runs = nil
		for _, t := range troubles() {
			if *which == "all" || *which == t.fault {
				runs = append(runs, t)
			}
		}
		if len(runs) == 0 {
			fmt.Fprintf(progress, "partition: unknown --trouble %q\n", *which)
			return 2
		}
	}
	if o.seed == 0 {
		o.seed = rand.Uint64()
	}
	code := 0
	for _, t := range runs {
		if ctx.Err() != nil {
			return 1
		}
		o.scenario = t
		if c := runAndReport(ctx, o, out, progress); c > 1 {
			return c
		} else if c > 0 {
			code = c
		}
	}
	return code
}

// runAndReport executes one scenario, prints its verdict, and returns the exit code.
func runAndReport(ctx context.Context, o options, out, progress io.Writer) int {
	v, _, err := run(ctx, o, progress)
	switch {
	case errors.Is(err, netlab.ErrUnsupported):
		fmt.Fprintf(progress, "partition: %v\n", err)
		return 77
	case err != nil:
		fmt.Fprintf(progress, "partition: %v\n", err)
		return 1
	}
	v.Print(out)
	if v.Answer() != check.Pass {
		again := fmt.Sprintf("again: go run ./jepsen/partition --duration %v --nodes %d --clients %d --pace %v --slack %d --seed %d", o.duration, o.nodes, o.clients, o.pace, o.slack, o.seed)
		if o.strong {
			again += " --strong"
		}
		if o.scenario != partition {
			again += " --trouble " + o.scenario.fault
		}
		fmt.Fprintln(out, again)
		return 1
	}
	return 0
}
