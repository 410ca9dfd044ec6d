// Command agents starts many real agents on loopback. It measures how long they take to
// become ready and then idle, and their CPU time, memory and traffic
// without clients. Optionally, it measures false failure detections while CPUs are
// taken away, the time to detect killed agents, the time until restarted agents are back,
// and the propagation latency of a put.
//
//	make build && go -C bench run ./agents -meshkv ../bin/meshkv -n 17
//	go -C bench run ./agents -meshkv ../bin/meshkv -secured
//	go -C bench run ./agents -meshkv ../bin/meshkv -n 100 -apart 50ms -squeeze 1m
//	go -C bench run ./agents -meshkv ../bin/meshkv -n 200 -apart 0 -windows 1 -watched 199 -roam -restart 10
//
// It requires Linux, and kills only the processes that it started.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/bench/internal/results"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

type options struct {
	bin, args              string
	n, seeds, processors   int
	apart, limit, rest     time.Duration
	idleCPU                float64
	windows                int
	window, squeeze        time.Duration
	kill, watched, restart int
	keep, secured, roam    bool
	results                results.File
}

func main() {
	var o options
	flag.StringVar(&o.bin, "meshkv", "../bin/meshkv", "path of the meshkv binary, relative to bench/")
	flag.StringVar(&o.args, "args", "", "extra flags for each agent, separated by spaces")
	flag.IntVar(&o.n, "n", 3, "agents")
	flag.IntVar(&o.seeds, "seeds", 1, "number of the first agents that serve as seeds")
	flag.DurationVar(&o.apart, "apart", 50*time.Millisecond, "delay between agent starts")
	flag.DurationVar(&o.limit, "limit", 2*time.Minute, "timeout for all agents to become ready, and again for them to become idle")
	flag.Float64Var(&o.idleCPU, "calm", 0.6, "CPU use per agent, in percent of a core, below which the ready agents count as idle after 3 seconds")
	flag.DurationVar(&o.rest, "rest", 0, "delay between becoming idle and the first idle window")
	flag.IntVar(&o.windows, "windows", 5, "number of windows in which idle CPU use is measured")
	flag.DurationVar(&o.window, "window", 12*time.Second, "length of each idle window")
	flag.DurationVar(&o.squeeze, "squeeze", 0, "afterwards, restrict the agents to half of the CPUs for this long")
	flag.IntVar(&o.kill, "kill", 0, "number of agents to kill, one at a time, to measure failure detection")
	flag.IntVar(&o.watched, "watched", 0, "number of agents that watch puts made at the first agent, to measure propagation")
	flag.BoolVar(&o.roam, "roam", false, "with -watched, make each put at another of the watching agents, and include the first puts into the new keyspace")
	flag.IntVar(&o.restart, "restart", 0, "number of agents to restart together, to measure how soon they are back")
	flag.IntVar(&o.processors, "processors", runtime.NumCPU(), "number of CPUs on which the agents run")
	flag.BoolVar(&o.keep, "keep", false, "keep the directory with logs and data")
	flag.BoolVar(&o.secured, "secured", false, "run the agents as servers of a secured cluster; for servers of an open cluster, use -args --server")
	o.results.RegisterFlag()
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, o); err != nil {
		fmt.Fprintln(os.Stderr, "agents:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options) error {
	if o.n < 1 || o.seeds < 1 || o.windows < 0 || o.processors < 1 || o.kill >= o.n || o.watched >= o.n || o.restart >= o.n {
		return errors.New("-n, -seeds and -processors must be positive, -windows must not be negative, and -kill, -restart and -watched must be less than -n")
	}
	launcher, err := agents.New(ctx, agents.Options{Binary: o.bin, Secured: o.secured, Flags: strings.Fields(o.args)})
	if err != nil {
		return err
	}
	if o.keep { // the agents exit with this process
		fmt.Println("directory", launcher.Dir)
	} else {
		defer launcher.Close()
	}
	for i := range o.n {
		a, err := launcher.Add(fmt.Sprintf("n%03d", i+1))
		if err != nil {
			return err
		}
		a.Signer = true
		for _, seed := range launcher.Agents[:min(i, o.seeds)] {
			a.Join = append(a.Join, seed.Mesh)
		}
	}
	c := &cluster{options: o, agents: launcher.Agents}
	if err := c.start(ctx); err != nil {
		return err
	}
	if err := c.settle(ctx); err != nil {
		return err
	}
	if err := c.idle(ctx); err != nil {
		return err
	}
	if err := c.measurePropagation(ctx); err != nil {
		return err
	}
	if err := c.measureRestart(ctx); err != nil {
		return err
	}
	if o.squeeze > 0 {
		if err := c.squeezeCPUs(ctx); err != nil {
			return err
		}
	}
	return c.measureDetection(ctx)
}
