// Command redis measures the Redis endpoint of three agents with redis-benchmark, which
// must be on the PATH. It alternates between two loads, and prints their medians.
//
// By default it compares INCR on one key with SET on distinct keys, in a strong database
// and with 50 clients spread over the agents:
//
//	go run ./redis -meshkv ../bin/meshkv
//
// With -baseline, it compares GET and SET in an eventual database with another binary:
//
//	go run ./redis -meshkv ../bin/meshkv -baseline /path/to/older/meshkv
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const agents, clients = 3, 50

// A bench holds the flags.
type bench struct {
	meshkv, baseline string
	requests, rounds int
	port             int
}

func main() {
	var b bench
	flag.StringVar(&b.meshkv, "meshkv", "meshkv", "the binary to measure")
	flag.StringVar(&b.baseline, "baseline", "", "compare an eventual database with this binary")
	flag.IntVar(&b.requests, "n", 45_000, "requests per load and round")
	flag.IntVar(&b.rounds, "rounds", 5, "rounds")
	flag.IntVar(&b.port, "port", 17900, "the first of 18 free ports on loopback")
	flag.Parse()
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	err := b.run(ctx)
	cancel()
	if err != nil {
		fmt.Fprintln(os.Stderr, "redis:", err)
		os.Exit(1)
	}
}

func (b *bench) run(ctx context.Context) error {
	if b.requests < clients || b.rounds < 1 {
		return fmt.Errorf("-n must be at least %d, and -rounds at least 1", clients)
	}
	dir, err := os.MkdirTemp("", "meshkv-bench-redis")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if b.baseline == "" {
		return b.strong(ctx, dir)
	}
	return b.eventual(ctx, dir)
}

func (b *bench) strong(ctx context.Context, dir string) error {
	c, err := start(ctx, b.meshkv, dir, b.port, "--server", "--bootstrap-servers", "n0,n1,n2", "--redis-strong", "0")
	defer c.stop()
	if err != nil {
		return err
	}
	err = b.compare(ctx, load{"INCR on one key", c.ports, b.requests, "INCR hot"}, load{"SET on distinct keys", c.ports, b.requests, "SET key:__rand_int__ 1"})
	if err != nil {
		return err
	}
	got, err := cli(ctx, c.ports[0], "GET", "hot")
	if want := strconv.Itoa(b.requests / agents * agents * b.rounds); err == nil && got != want {
		err = fmt.Errorf("the counter is %s, want %s", got, want)
	}
	return err
}

func (b *bench) eventual(ctx context.Context, dir string) error {
	var ports [2][]string
	for i, binary := range []string{b.meshkv, b.baseline} {
		c, err := start(ctx, binary, filepath.Join(dir, strconv.Itoa(i)), b.port+3*agents*i)
		defer c.stop()
		if err != nil {
			return err
		}
		ports[i] = c.ports[:1]
	}
	set := "SET key:__rand_int__ " + strings.Repeat("x", 100)
	for _, l := range []load{{"SET", nil, b.requests, set}, {"GET", nil, b.requests, "GET key:__rand_int__"}, {"pipelined SET", nil, 4 * b.requests, "-P 16 " + set}} {
		if err := b.compare(ctx, load{l.name, ports[0], l.requests, l.args}, load{"baseline", ports[1], l.requests, l.args}); err != nil {
			return err
		}
	}
	return nil
}

// compare runs two loads in alternating order, and prints their median rates.
func (b *bench) compare(ctx context.Context, first, second load) error {
	var rates [2][]float64
	for round := range b.rounds {
		for _, i := range []int{round % 2, 1 - round%2} {
			rate, err := []load{first, second}[i].run(ctx)
			if err != nil {
				return err
			}
			rates[i] = append(rates[i], rate)
		}
	}
	median := func(i int) float64 { return slices.Sorted(slices.Values(rates[i]))[b.rounds/2] }
	fmt.Printf("%s: %.0f/s, %s: %.0f/s, ratio %.2f\n", first.name, median(0), second.name, median(1), median(0)/median(1))
	return nil
}

// A load is one command that clients send to the given ports.
type load struct {
	name     string
	ports    []string
	requests int
	args     string // for redis-benchmark
}

// run returns the load's requests per second. It fails on the first error reply.
func (l load) run(ctx context.Context) (float64, error) {
	n, began := len(l.ports), time.Now()
	errs := make([]error, n)
	var running sync.WaitGroup
	for i, port := range l.ports {
		running.Go(func() {
			args := fmt.Sprintf("-q -p %s -r 100000 -c %d -n %d %s", port, (clients+i)/n, l.requests/n, l.args)
			if out, err := exec.CommandContext(ctx, "redis-benchmark", strings.Fields(args)...).CombinedOutput(); err != nil {
				errs[i] = fmt.Errorf("%s: %w: %s", l.name, err, out)
			}
		})
	}
	running.Wait()
	return float64(l.requests) / time.Since(began).Seconds(), errors.Join(errs...)
}

// A cluster is a set of agent processes.
type cluster struct {
	processes []*exec.Cmd
	ports     []string // of the Redis endpoints
}

// start starts a cluster, and waits until a write at each agent has reached the first. The
// caller must stop the cluster even if start fails.
func start(ctx context.Context, binary, dir string, port int, flags ...string) (*cluster, error) {
	c := new(cluster)
	addr := func(i int) string { return "127.0.0.1:" + strconv.Itoa(port+i) }
	for i := range agents {
		name := "n" + strconv.Itoa(i)
		cmd := exec.Command(binary, append([]string{"agent", "--name", name, "--data-dir", filepath.Join(dir, name), "--log-level", "error",
			"--bind", addr(3 * i), "--http", addr(3*i + 1), "--redis", addr(3*i + 2), "--join", addr(0)}, flags...)...)
		cmd.Stderr = os.Stderr
		if err := cmd.Start(); err != nil {
			return c, err
		}
		c.processes, c.ports = append(c.processes, cmd), append(c.ports, strconv.Itoa(port+3*i+2))
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for _, p := range c.ports {
		for ; ; time.Sleep(200 * time.Millisecond) {
			out, err := cli(ctx, p, "SET", "ready", p)
			if got, _ := cli(ctx, c.ports[0], "GET", "ready"); got == p {
				break
			}
			if ctx.Err() != nil || errors.Is(err, exec.ErrNotFound) {
				return c, fmt.Errorf("the agent at port %s is not ready: %s: %w", p, out, errors.Join(err, ctx.Err()))
			}
		}
	}
	return c, nil
}

func (c *cluster) stop() {
	for _, cmd := range c.processes {
		cmd.Process.Kill()
		cmd.Wait()
	}
}

// cli sends one command with redis-cli.
func cli(ctx context.Context, port string, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, "redis-cli", append([]string{"-p", port}, args...)...).CombinedOutput()
	return strings.TrimSpace(string(out)), err
}
