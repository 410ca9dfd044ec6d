// Command hold measures how long an entry outlives its process. It starts three agents on
// loopback. In each round it runs a command under "meshkv service run" or "meshkv hold" at
// one agent, sends SIGKILL to the command or to its wrapper, and waits until a watcher at
// another agent sees that the entry is gone. The four cases alternate.
//
//	make build && go -C bench run ./hold -meshkv ../bin/meshkv
//
// It kills only the processes that it started.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/bench/internal/measure"
	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// missedAfter is how long a watcher waits before the round counts as missed.
const missedAfter = 5 * time.Second

func main() {
	bin := flag.String("meshkv", "../bin/meshkv", "path of the meshkv binary, relative to bench/")
	rounds := flag.Int("rounds", 1000, "rounds of each case")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *bin, max(*rounds, 1)); err != nil {
		fmt.Fprintln(os.Stderr, "hold:", err)
		os.Exit(1)
	}
}

// A scenario is one of the four cases, with its results.
type scenario struct {
	name        string
	args        []string
	await       func(ctx context.Context, exists bool) error
	killWrapper bool

	latencies []time.Duration
	missed    int
}

func run(ctx context.Context, bin string, rounds int) error {
	c, err := agents.New(ctx, agents.Options{Binary: bin, Agents: 3, Flags: []string{"--log-level", "error"}})
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.Start(ctx); err != nil {
		return err
	}
	watcher, err := client.Dial(ctx, c.Agents[2].API, nil)
	if err != nil {
		return err
	}
	defer watcher.Close()
	awaitKey, err := keyWatcher(ctx, watcher)
	if err != nil {
		return err
	}
	service := []string{"service", "run", "web", "--port", "8080", "--addr", c.Agents[0].API}
	key := []string{"hold", "workers/1", "up", "--addr", c.Agents[0].API}
	scenarios := []*scenario{
		{name: "service run, command killed", args: service, await: serviceWatcher(watcher)},
		{name: "service run, wrapper killed", args: service, await: serviceWatcher(watcher), killWrapper: true},
		{name: "hold, command killed", args: key, await: awaitKey},
		{name: "hold, wrapper killed", args: key, await: awaitKey, killWrapper: true},
	}
	for range rounds {
		for _, s := range scenarios {
			if err := s.round(ctx, bin); err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
		}
	}
	fmt.Printf("%-30s %7s %7s %10s %10s %10s\n", "case", "rounds", "missed", "p50", "p99", "max")
	for _, s := range scenarios {
		at := func(p int) time.Duration { return measure.Percentile(s.latencies, p).Round(10 * time.Microsecond) }
		fmt.Printf("%-30s %7d %7d %10v %10v %10v\n", s.name, len(s.latencies), s.missed, at(50), at(99), at(100))
	}
	return nil
}

// start starts the wrapper, and returns it and the process ID of its command.
func (s *scenario) start(bin string) (wrapper *agents.Process, pid int, err error) {
	cmd := exec.Command(bin, slices.Concat(s.args, []string{"--", "sh", "-c", "echo $$; exec sleep 60"})...)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, 0, err
	}
	if wrapper, err = agents.Start(cmd, ""); err != nil {
		return nil, 0, err
	}
	if _, err := fmt.Fscanln(out, &pid); err != nil {
		wrapper.Kill()
		return nil, 0, fmt.Errorf("read the command's process ID: %w", err)
	}
	return wrapper, pid, nil
}

func (s *scenario) round(ctx context.Context, bin string) error {
	wrapper, pid, err := s.start(bin)
	if err != nil {
		return err
	}
	defer wrapper.Kill()
	appearing, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := s.await(appearing, true); err != nil {
		return fmt.Errorf("wait for the entry: %w", err)
	}
	if s.killWrapper {
		pid = wrapper.PID()
	}
	vanishing, cancel := context.WithTimeout(ctx, missedAfter)
	defer cancel()
	killed := time.Now()
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		return err
	}
	err = s.await(vanishing, false)
	s.latencies = append(s.latencies, time.Since(killed))
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, client.ErrTimeout) {
		s.missed, err = s.missed+1, nil
	}
	return err
}

// serviceWatcher returns a function that follows the service with blocking queries until
// it exists, or no longer does.
func serviceWatcher(c *client.Client) func(context.Context, bool) error {
	q := client.ServiceQuery{Service: "web"}
	return func(ctx context.Context, exists bool) error {
		for {
			r, err := c.Services().Instances(ctx, &q)
			if errors.Is(err, client.ErrJoining) && ctx.Err() == nil {
				continue // the agent has just started; the query itself has waited
			}
			if q.Index = r.Index; err != nil || (len(r.Instances) > 0) == exists {
				return err
			}
		}
	}
}

// keyWatcher is like serviceWatcher for the key. The watch ends with the client.
func keyWatcher(ctx context.Context, c *client.Client) (func(context.Context, bool) error, error) {
	ks, err := c.Keyspace(ctx, "workers")
	if err != nil {
		return nil, err
	}
	w, err := ks.Watch(ctx, "", nil)
	return func(ctx context.Context, exists bool) error {
		for {
			ev, err := w.Next(ctx)
			if err != nil || exists && ev.Type == client.EventPut || !exists && ev.Type == client.EventDelete {
				return err
			}
		}
	}, err
}
