//go:build linux

// Command wan measures a cluster that spans regions: nine agents in three zones, with
// round trips of 40 ms (a to b), 80 ms (b to c) and 150 ms (a to c), and 0.1 % packet loss
// between zones. The agents are real processes in network namespaces, and package
// tapswitch delays and drops their frames. Each zone has one server, and every client runs
// on the machine of its agent.
//
// The command loads 100,000 keys and then makes several runs. Each run measures:
//
//   - under load, the time from the start of a put until watches at all other agents have
//     delivered it, and the latency of strong reads and writes in each zone;
//   - false alarms and elections under that load;
//   - the time from the start of an empty agent until it has all keys;
//   - the time from killing the Raft leader until both other zones can write.
//
// Propagation is compared with half the round trip from the writer's zone to the zone
// that is farthest from it. That is the direct path. The path from a through b to c is
// shorter, but meshkv does not route around slow links.
//
// The agents and the switch need an otherwise idle machine. The report starts with the
// latency of local puts, which is far above a millisecond if they are short of CPU time.
//
// With -soak, the command only applies the load, for the given time.
//
// Exit codes: 0 success; 1 an error, or a member was declared failed or the leader changed
// without a fault; 2 usage; 77 unsupported on this machine or for this user.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/process"
)

func main() { process.Main(command) }

type options struct {
	binary         string
	runs, keys     int
	rate           float64
	duration, soak time.Duration
	leader         int // index in zones
}

func command(ctx context.Context, args []string, out, progress io.Writer) int {
	var o options
	flags := flag.NewFlagSet("wan", flag.ContinueOnError)
	flags.SetOutput(progress)
	flags.StringVar(&o.binary, "binary", "", "meshkv binary (default: $MESH_BINARY, or go build ./cmd/meshkv)")
	flags.IntVar(&o.runs, "runs", 5, fmt.Sprint("number of runs, 1 to ", maxRuns))
	flags.IntVar(&o.keys, "keys", 100_000, "keys that a joining agent must copy")
	flags.Float64Var(&o.rate, "rate", 30, "eventual puts, strong puts and strong gets per second, each, in each zone")
	flags.DurationVar(&o.duration, "duration", 20*time.Second, "how long each run applies the load")
	flags.DurationVar(&o.soak, "soak", 0, "only apply the load, for this long")
	leader := flags.String("leader", "a", "zone of the Raft leader: a, b or c")
	if err := flags.Parse(args); errors.Is(err, flag.ErrHelp) {
		return 0
	} else if err != nil {
		return 2
	}
	o.leader = slices.Index(zones[:], *leader)
	if flags.NArg() > 0 || o.runs < 1 || o.runs > maxRuns || o.keys < 1 || !(o.rate >= 1 && o.rate <= 10_000) || o.duration < time.Second || o.soak < 0 || o.leader < 0 {
		fmt.Fprintf(progress, "wan: invalid usage; want 1 to %d runs, at least 1 key, a rate of 1 to 10000, a duration of at least 1s, a leader in a, b or c, and no arguments\n", maxRuns)
		return 2
	}
	err := benchmark(ctx, o, out, progress)
	if err == nil {
		return 0
	}
	fmt.Fprintln(progress, "wan:", err)
	if errors.Is(err, netlab.ErrUnsupported) {
		return 77
	}
	return 1
}

// benchmark starts the cluster, measures it and prints the report.
func benchmark(ctx context.Context, o options, out, progress io.Writer) (err error) {
	if err := lab.Probe(); err != nil {
		return err
	}
	congestion, err := os.ReadFile("/proc/sys/net/ipv4/tcp_congestion_control")
	if err != nil {
		return err
	}
	dir, binary, remove, err := process.Prepare(ctx, "wan", o.binary, "")
	defer remove()
	if err != nil {
		return err
	}
	c, err := newCluster(dir, binary, o.runs)
	defer func() { err = errors.Join(err, c.close()) }()
	if err != nil {
		return err
	}
	if err := c.start(ctx); err != nil {
		return err
	}
	if o.soak > 0 {
		o.runs, o.duration = 1, o.soak
	} else if err := c.preload(ctx, o.keys); err != nil {
		return fmt.Errorf("load %d keys: %w", o.keys, err)
	}

	var results report
	var total alarms
	for i := range o.runs {
		fmt.Fprintf(progress, "run %d of %d\n", i+1, o.runs)
		if err := c.placeLeader(ctx, o.leader); err != nil {
			return err
		}
		l, raised, err := applyLoad(ctx, c.agents, o.rate, o.duration, uint64(i))
		if err != nil {
			return err
		}
		results.addLatencies(l)
		total = total.plus(raised)
		if o.soak == 0 {
			if err := c.measureChanges(ctx, o, &results); err != nil {
				return err
			}
		}
	}

	fmt.Fprintf(out, "leader in zone %s; TCP congestion control %s; runs: %d of %v\n", zones[o.leader], strings.TrimSpace(string(congestion)), o.runs, o.duration)
	fmt.Fprintf(out, "between zones: %v\n\n", c.traffic())
	results.print(out)
	fmt.Fprintf(out, "\nunder load, in all runs: %v\n", total)
	if total.failures > 0 || total.terms > 0 {
		return errors.New("the cluster was not stable under load")
	}
	return c.proveNetwork()
}
