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
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/client"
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
	dir, err := os.MkdirTemp("", "meshkv-hold-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	var agents []addresses
	for i := range 3 {
		args := []string{"agent", "-o", "json", "--log-level", "error", "--name", fmt.Sprint("n", i), "--data-dir", filepath.Join(dir, fmt.Sprint(i)), "--bind", "127.0.0.1:0", "--http", "127.0.0.1:0"}
		if i > 0 {
			args = append(args, "--join", agents[0].Mesh)
		}
		var at addresses
		cmd, err := start(bin, args, &at)
		if err != nil {
			return fmt.Errorf("start an agent: %w", err)
		}
		defer kill(cmd)
		agents = append(agents, at)
	}
	watcher, err := client.Dial(ctx, agents[2].API, nil)
	if err != nil {
		return err
	}
	defer watcher.Close()
	if err := watcher.WaitReady(ctx); err != nil {
		return err
	}
	awaitKey, err := keyWatcher(ctx, watcher)
	if err != nil {
		return err
	}
	service := []string{"service", "run", "web", "--port", "8080", "--addr", agents[0].API}
	key := []string{"hold", "workers/1", "up", "--addr", agents[0].API}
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
		slices.Sort(s.latencies)
		at := func(percent int) time.Duration {
			return s.latencies[(len(s.latencies)*percent+99)/100-1].Round(10 * time.Microsecond)
		}
		fmt.Printf("%-30s %7d %7d %10v %10v %10v\n", s.name, len(s.latencies), s.missed, at(50), at(99), at(100))
	}
	return nil
}

type addresses struct{ Mesh, API string }

// start starts meshkv, and decodes the first line of its output as JSON.
func start(bin string, args []string, first any) (*exec.Cmd, error) {
	cmd := exec.Command(bin, args...)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return nil, err
	}
	line, err := bufio.NewReader(out).ReadBytes('\n')
	if err == nil {
		err = json.Unmarshal(line, first)
	}
	if err != nil {
		kill(cmd)
		return nil, err
	}
	return cmd, nil
}

func kill(cmd *exec.Cmd) {
	cmd.Process.Kill() // fails if the process has exited
	cmd.Wait()
}

func (s *scenario) round(ctx context.Context, bin string) error {
	var pid int
	wrapper, err := start(bin, append(slices.Clone(s.args), "--", "sh", "-c", "echo $$; exec sleep 60"), &pid)
	if err != nil {
		return err
	}
	defer kill(wrapper)
	appearing, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := s.await(appearing, true); err != nil {
		return fmt.Errorf("wait for the entry: %w", err)
	}
	victim := wrapper.Process
	if !s.killWrapper {
		if victim, err = os.FindProcess(pid); err != nil {
			return err
		}
		defer victim.Release()
	}
	vanishing, cancel := context.WithTimeout(ctx, missedAfter)
	defer cancel()
	killed := time.Now()
	if err := victim.Kill(); err != nil {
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
