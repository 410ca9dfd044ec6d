// Command cluster measures real agents on loopback: the latency from a Put to the
// watches on the other nodes, how often an update crosses zones, how long a burst of
// puts takes to reach all nodes, and how long a node that missed many puts takes to
// catch up.
//
//	make build && go -C bench run ./cluster -meshkv ../bin/meshkv
//	go -C bench run ./cluster -agents 17 -zones 3 -missed 0
//	go -C bench run ./cluster -secured -burst 10000 -missed 0
//	go -C bench run ./cluster -burst 33334 -joins 5 -missed 0
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/freeport"

	"github.com/meshkv/meshkv/bench/internal/results"
	"github.com/meshkv/meshkv/bench/secured"
	"github.com/meshkv/meshkv/client"
)

type options struct {
	bin, args                          string
	puts, burst, missed, agents, zones int
	joins                              int
	interval                           time.Duration
	secured, useSocket                 bool
	results                            results.File
}

func main() {
	var o options
	flag.StringVar(&o.bin, "meshkv", "../bin/meshkv", "path of the meshkv binary, relative to bench/")
	flag.StringVar(&o.args, "args", "", "extra flags for each agent, separated by spaces")
	flag.IntVar(&o.puts, "puts", 200, "number of puts for measuring propagation latency")
	flag.DurationVar(&o.interval, "space", 20*time.Millisecond, "delay between those puts")
	flag.IntVar(&o.burst, "burst", 0, "number of puts in each of three bursts, made at one node by 64 writers")
	flag.IntVar(&o.joins, "joins", 0, "number of agents that join afterwards, one at a time")
	flag.IntVar(&o.missed, "missed", 10_000, "number of puts that the third node misses while it is down")
	flag.IntVar(&o.agents, "agents", 3, "number of agents, at least 3")
	flag.IntVar(&o.zones, "zones", 0, "number of zones to spread the agents over; 0 for no zones")
	flag.BoolVar(&o.secured, "secured", false, "run the agents as servers of a secured cluster; for servers of an open cluster, use -args --server")
	flag.BoolVar(&o.useSocket, "beside", false, "with -secured: connect to each agent's Unix socket, as local applications do, instead of over TLS")
	o.results.RegisterFlag()
	flag.Parse()
	o.agents = max(o.agents, 3)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	if err := run(ctx, o); err != nil {
		fmt.Fprintln(os.Stderr, "cluster:", err)
		os.Exit(1)
	}
}

// An agent is one meshkv process.
type agent struct {
	args       []string
	api        string
	clientAddr string // the address that the client dials: api or a Unix socket
	cmd        *exec.Cmd
	c          *client.Client
}

// start starts the process and waits until it reports that it is ready.
func (a *agent) start(ctx context.Context, log string) error {
	a.cmd = exec.Command(a.args[0], a.args[1:]...)
	f, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("open log: %w", err)
	}
	defer f.Close()
	a.cmd.Stderr, a.cmd.Stdout = f, f
	if err := a.cmd.Start(); err != nil {
		return fmt.Errorf("start agent: %w", err)
	}
	return until(ctx, 20*time.Second, "agent "+a.api+" ready", func() bool {
		resp, err := http.Get("http://" + a.api + "/readyz")
		if err != nil {
			return false
		}
		resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	})
}

// dial connects to the agent. It retries, because a new agent may not know the access
// token yet.
func (a *agent) dial(ctx context.Context, token string) error {
	var cause error
	err := until(ctx, 20*time.Second, "dial "+a.api, func() bool {
		a.c, cause = secured.Dial(ctx, a.clientAddr, token, client.DialOptions{})
		return cause == nil
	})
	if err != nil {
		return fmt.Errorf("%w: %w", err, cause)
	}
	return nil
}

func (a *agent) kill() {
	if a.cmd != nil && a.cmd.Process != nil {
		a.cmd.Process.Kill()
		a.cmd.Wait()
		a.cmd = nil
	}
}

// until polls cond every 5 ms until it holds. It returns an error after limit.
func until(ctx context.Context, limit time.Duration, what string, cond func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for !cond() {
		select {
		case <-ctx.Done():
			return fmt.Errorf("%s: timed out after %s", what, limit)
		case <-tick.C:
		}
	}
	return nil
}

func run(ctx context.Context, o options) error {
	dir, err := os.MkdirTemp("", "meshkv-bench-")
	if err != nil {
		return fmt.Errorf("create a temporary directory: %w", err)
	}
	defer os.RemoveAll(dir)
	more := strings.Fields(o.args)
	if o.secured {
		keys, err := secured.CreateCA(ctx, o.bin, dir)
		if err != nil {
			return err
		}
		more = append(more, keys...)
	}
	addrs, err := freeport.Addrs(2 * (o.agents + o.joins))
	if err != nil {
		return err
	}
	agents := make([]*agent, o.agents+o.joins)
	var seed, token string
	for i := range agents {
		mesh, api := addrs[2*i], addrs[2*i+1]
		name := fmt.Sprintf("n%d", i+1)
		a := &agent{api: api, clientAddr: api, args: []string{o.bin, "agent", "--name", name, "--data-dir", filepath.Join(dir, name), "--bind", mesh, "--http", api}}
		a.args = append(a.args, more...)
		if o.useSocket {
			a.clientAddr = "unix://" + filepath.Join(dir, name, "meshkv.sock")
		}
		if i == 0 {
			seed = mesh
		} else {
			a.args = append(a.args, "--join", seed)
		}
		if o.zones > 0 {
			a.args = append(a.args, "--zone", fmt.Sprint("z", i%o.zones))
		}
		agents[i] = a
		defer a.kill()
		if i >= o.agents {
			continue
		}
		if err := a.start(ctx, filepath.Join(dir, name+".log")); err != nil {
			return err
		}
		if o.secured && i == 0 {
			if token, err = secured.Token(ctx, filepath.Join(dir, name)); err != nil {
				return err
			}
		}
		if o.useSocket { // the Unix socket needs no access token
			token = ""
		}
		if err := a.dial(ctx, token); err != nil {
			return err
		}
		defer a.c.Close()
	}
	agents, joiners := agents[:o.agents], agents[o.agents:]
	if o.zones > 0 {
		if err := settle(ctx, agents); err != nil {
			return err
		}
	}
	before, err := traffic(agents)
	if err != nil {
		return err
	}
	if err := propagation(ctx, agents, o.puts, o.interval, o.results); err != nil {
		return fmt.Errorf("propagation: %w", err)
	}
	if o.zones > 0 {
		after, err := traffic(agents)
		if err != nil {
			return err
		}
		n := after.issued - before.issued
		fmt.Printf("%d zones: an update goes to another zone %.2f times; %.0f bytes of frames for each\n",
			o.zones, (after.ops-before.ops)/n, (after.bytes-before.bytes)/n)
	}
	if o.burst > 0 {
		if err := bursts(ctx, agents, o.burst); err != nil {
			return fmt.Errorf("burst: %w", err)
		}
	}
	for i, a := range joiners {
		if err := join(ctx, a, agents[0], token, filepath.Join(dir, fmt.Sprintf("joiner%d.log", i))); err != nil {
			return fmt.Errorf("join: %w", err)
		}
		defer a.c.Close()
	}
	if o.missed == 0 {
		return nil
	}
	if err := catchUp(ctx, agents, dir, o.missed); err != nil {
		return fmt.Errorf("catch up: %w", err)
	}
	return nil
}

func open(ctx context.Context, a *agent) (client.Keyspace, error) {
	ks, err := a.c.Keyspace(ctx, "bench")
	if err != nil {
		return nil, fmt.Errorf("open keyspace: %w", err)
	}
	return ks, nil
}

// propagation measures the time from calling Put on the first node until the watches on
// all other nodes have the event.
func propagation(ctx context.Context, agents []*agent, puts int, interval time.Duration, out results.File) error {
	ks, err := open(ctx, agents[0])
	if err != nil {
		return err
	}
	seen := make(chan string, 16)
	errs := make(chan error, len(agents))
	for _, a := range agents[1:] {
		other, err := open(ctx, a)
		if err != nil {
			return err
		}
		w, err := other.Watch(ctx, "p/", nil)
		if err != nil {
			return fmt.Errorf("watch: %w", err)
		}
		defer w.Close()
		for {
			ev, err := w.Next(ctx)
			if err != nil {
				return fmt.Errorf("watch: %w", err)
			}
			if ev.Type == client.EventSynced {
				break
			}
		}
		go func() {
			for {
				ev, err := w.Next(ctx)
				if err != nil {
					errs <- err
					return
				}
				if ev.Type == client.EventPut {
					seen <- ev.Entry.Key
				}
			}
		}()
	}
	value := make([]byte, 100)
	var last, call []float64
	for i := range puts {
		key := fmt.Sprintf("p/%06d", i)
		start := time.Now()
		if _, err := ks.Put(ctx, key, value, nil); err != nil {
			return fmt.Errorf("put: %w", err)
		}
		call = append(call, ms(time.Since(start)))
		for range agents[1:] {
			select {
			case got := <-seen:
				if got != key {
					return fmt.Errorf("saw %s while waiting for %s", got, key)
				}
			case err := <-errs:
				return fmt.Errorf("watch: %w", err)
			case <-ctx.Done():
				return fmt.Errorf("put %d never arrived: %w", i, ctx.Err())
			}
		}
		last = append(last, ms(time.Since(start)))
		time.Sleep(interval) // measure isolated puts, not batches
	}
	fmt.Printf("put call, remote client, %d agents, %d spaced puts of 100 B: p50 %.2f ms, p99 %.2f ms\n", len(agents), puts, percentile(call, 50), percentile(call, 99))
	fmt.Printf("put to the last other node's watch: p50 %.2f ms, p99 %.2f ms, max %.2f ms\n", percentile(last, 50), percentile(last, 99), slices.Max(last))
	name := fmt.Sprintf("Propagation/agents=%d", len(agents))
	if err := out.Append(results.Result{Name: name, Value: percentile(last, 50) * 1e6, Unit: "p50-ns"}); err != nil {
		return err
	}
	return awaitEqualDigests(ctx, agents, "digests equal")
}

// bursts measures the time from the first put of a burst at one node until all nodes
// have all of its puts.
func bursts(ctx context.Context, agents []*agent, puts int) error {
	const writers, rounds = 64, 3
	ks, err := open(ctx, agents[0])
	if err != nil {
		return err
	}
	value := make([]byte, 100)
	for round := range rounds {
		errs := make(chan error, writers)
		start := time.Now()
		for w := range writers {
			go func() {
				for i := w; i < puts; i += writers {
					if _, err := ks.Put(ctx, fmt.Sprintf("b/%02d/%08d", round, i), value, nil); err != nil {
						errs <- err
						return
					}
				}
				errs <- nil
			}()
		}
		var failed error
		for range writers {
			failed = errors.Join(failed, <-errs)
		}
		if failed != nil {
			return failed
		}
		written := time.Since(start)
		if err := awaitEqualDigests(ctx, agents, "digests equal"); err != nil {
			return err
		}
		fmt.Printf("burst of %d puts by %d writers: written after %.0f ms, at all %d agents after %.0f ms\n", puts, writers, ms(written), len(agents), ms(time.Since(start)))
	}
	return nil
}

// join starts the empty agent a, and measures how long it takes to get all the data
// that other has.
func join(ctx context.Context, a, other *agent, token, log string) error {
	ks, err := open(ctx, other)
	if err != nil {
		return err
	}
	want, err := ks.Digest(ctx)
	if err != nil {
		return err
	}
	begin := time.Now()
	if err := a.start(ctx, log); err != nil {
		return err
	}
	if err := a.dial(ctx, token); err != nil {
		return err
	}
	own, err := open(ctx, a)
	if err != nil {
		return err
	}
	err = until(ctx, 30*time.Second, "initial sync of the new agent", func() bool {
		d, err := own.Digest(ctx)
		return err == nil && d.Digest == want.Digest
	})
	if err != nil {
		return err
	}
	fmt.Printf("an agent joins: synced after %.0f ms\n", ms(time.Since(begin)))
	return nil
}

func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

func percentile(v []float64, p int) float64 {
	s := slices.Sorted(slices.Values(v))
	return s[min(len(s)-1, len(s)*p/100)]
}

// awaitEqualDigests waits until all agents report the same digest, and prints how long
// that took.
func awaitEqualDigests(ctx context.Context, agents []*agent, what string) error {
	start := time.Now()
	err := until(ctx, 30*time.Second, what, func() bool {
		var first client.Digest
		for i, a := range agents {
			ks, err := a.c.Keyspace(ctx, "bench")
			if err != nil {
				return false
			}
			d, err := ks.Digest(ctx)
			if err != nil || i > 0 && (d.Digest != first.Digest || d.Clock != first.Clock) {
				return false
			}
			first = d
		}
		return true
	})
	if err != nil {
		return err
	}
	fmt.Printf("%s: after %.0f ms\n", what, ms(time.Since(start)))
	return nil
}

// catchUp kills the third agent, makes puts that it misses, restarts it, and measures
// how long it takes to catch up.
func catchUp(ctx context.Context, agents []*agent, dir string, missed int) error {
	ks, err := open(ctx, agents[0])
	if err != nil {
		return err
	}
	var took []float64
	for round := range 5 {
		agents[2].kill()
		value := make([]byte, 100)
		for i := range missed {
			if _, err := ks.Put(ctx, fmt.Sprintf("m/%02d/%08d", round, i), value, nil); err != nil {
				return fmt.Errorf("put: %w", err)
			}
		}
		want, err := ks.Digest(ctx)
		if err != nil {
			return fmt.Errorf("digest: %w", err)
		}
		begin := time.Now()
		if err := agents[2].start(ctx, filepath.Join(dir, "n3.log")); err != nil {
			return err
		}
		third, err := open(ctx, agents[2])
		if err != nil {
			return err
		}
		if err := until(ctx, 30*time.Second, "catch up", func() bool {
			d, err := third.Digest(ctx)
			return err == nil && d.Digest == want.Digest
		}); err != nil {
			return err
		}
		took = append(took, ms(time.Since(begin)))
	}
	fmt.Printf("killed with -9, missed %d puts, started again: equal after p50 %.0f ms, max %.0f ms, process start included (%d rounds)\n",
		missed, percentile(took, 50), slices.Max(took), len(took))
	return awaitEqualDigests(ctx, agents, "all digests equal")
}
