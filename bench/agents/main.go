// Command agents starts many real agents on loopback. It measures how long they take to
// become ready and then idle, and their CPU time, memory and traffic
// without clients. Optionally, it measures false failure detections while CPUs are
// taken away, the time to detect killed agents, and the propagation latency of a put.
//
//	make build && go -C bench run ./agents -meshkv ../bin/meshkv -n 17
//	go -C bench run ./agents -meshkv ../bin/meshkv -secured
//	go -C bench run ./agents -meshkv ../bin/meshkv -n 100 -apart 50ms -squeeze 1m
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
	"path/filepath"
	"runtime"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/freeport"

	"github.com/meshkv/meshkv/bench/internal/results"
	"github.com/meshkv/meshkv/bench/secured"
)

type options struct {
	bin, args            string
	n, seeds, processors int
	apart, limit, rest   time.Duration
	idleCPU              float64
	windows              int
	window, squeeze      time.Duration
	kill, watched        int
	keep, secured        bool
	results              results.File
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
	if o.n < 1 || o.seeds < 1 || o.windows < 0 || o.processors < 1 || o.kill >= o.n || o.watched >= o.n {
		return errors.New("-n, -seeds and -processors must be positive, -windows must not be negative, and -kill and -watched must be less than -n")
	}
	dir, err := os.MkdirTemp("", "meshkv-agents-")
	if err != nil {
		return fmt.Errorf("create a temporary directory: %w", err)
	}
	if o.keep {
		fmt.Println("directory", dir)
	} else {
		defer os.RemoveAll(dir)
	}
	addrs, err := freeport.Addrs(2 * o.n)
	if err != nil {
		return err
	}
	c := &cluster{options: o}
	defer c.stop()
	for i := range o.n {
		name := fmt.Sprintf("n%03d", i+1)
		c.agents = append(c.agents, &agent{name: name, mesh: addrs[2*i], api: addrs[2*i+1], log: filepath.Join(dir, name+".log")})
	}
	if o.secured {
		if c.securityFlags, err = secured.CreateCA(ctx, o.bin, dir); err != nil {
			return err
		}
	}
	if err := c.start(ctx, dir); err != nil {
		return err
	}
	if o.secured { // reading the metrics requires permissions
		if _, err := secured.Token(ctx, filepath.Join(dir, c.agents[0].name)); err != nil {
			return fmt.Errorf("%w: %s", err, c.agents[0].logTail())
		}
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
	if o.squeeze > 0 {
		if err := c.squeezeCPUs(ctx); err != nil {
			return err
		}
	}
	return c.measureDetection(ctx)
}
