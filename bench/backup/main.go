// Command backup measures "meshkv restore" into an empty local cluster, and "meshkv
// backup" under a concurrent write load. It verifies that every key, value, type and
// expiry time is restored, and that all nodes have equal digests.
//
//	make build && go -C bench run ./backup -meshkv ../bin/meshkv
//
// It requires Linux.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"iter"
	"log"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/bench/internal/measure"
	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

func main() {
	log.SetFlags(0)
	binary := flag.String("meshkv", "../bin/meshkv", "path of the meshkv binary")
	keys := flag.Int("keys", 1_000_000, "number of keys")
	rate := flag.Int("rate", 5000, "writes per second during the backup")
	n := flag.Int("agents", 3, "number of agents")
	profiles := flag.String("profiles", "", "directory for the agents' CPU and heap profiles, for 'go tool pprof'")
	flag.Parse()
	if *n < 1 || *rate < 1 || *keys < 1000 {
		log.Fatal("-agents and -rate must be positive, and -keys at least 1000")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *binary, *n, *keys, *rate, *profiles); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, binary string, n, keys, rate int, profiles string) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	c, err := agents.New(ctx, agents.Options{Binary: binary, Agents: n})
	if err != nil {
		return err
	}
	defer c.Close()
	first, file, again := c.Agents[0], filepath.Join(c.Dir, "all.backup"), filepath.Join(c.Dir, "again.backup")
	if err := generate(file, keys); err != nil {
		return err
	}
	if err := c.Start(ctx); err != nil {
		return err
	}
	conn, err := client.Dial(ctx, first.API, &client.DialOptions{Timeout: time.Minute})
	if err != nil {
		return err
	}
	defer conn.Close()
	ks, err := conn.Keyspace(ctx, keyspace)
	if err != nil {
		return err
	}

	restored, restoreCPU, err := timeCommand(ctx, c, profiles, "restore", file)
	if err != nil {
		return err
	}
	synced, syncCPU, err := timeCommand(ctx, c, "", "wait", "--synced", keyspace, "--timeout", "120s")
	if err != nil {
		return err
	}
	fmt.Printf("restore of %d keys: %.1f s, equal digests at all nodes after %.1f s; CPU of the agents %.1f s\n",
		keys, restored.Seconds(), (restored + synced).Seconds(), (restoreCPU + syncCPU).Seconds())
	if _, err := first.Run(ctx, "backup", again); err != nil {
		return err
	}
	if err := compare(file, again); err != nil {
		return err
	}

	w := &writers{ks: ks, keys: keys, rate: rate}
	stop := w.start(ctx)
	defer stop()
	if err := wait.Sleep(ctx, 10*time.Second); err != nil {
		return err
	}
	baseline := w.take()
	took, cpu, err := timeCommand(ctx, c, profiles, "backup", again)
	if err != nil {
		return err
	}
	fmt.Printf("backup: %.1f s; CPU of the agents %.1f s\nwrites before it: %s\nwrites during it: %s\n", took.Seconds(), cpu.Seconds(), baseline, w.take())
	return nil
}

// timeCommand runs a meshkv command at the first agent. It returns the command's duration,
// and the CPU time that all agents used meanwhile. It profiles the agents unless profiles
// is empty.
func timeCommand(ctx context.Context, c *agents.Cluster, profiles string, args ...string) (took, cpu time.Duration, err error) {
	stop := profile(ctx, c, profiles, args[0])
	defer stop()
	before, err := measure.CPU(c.Agents...)
	if err != nil {
		return 0, 0, err
	}
	began := time.Now()
	if _, err := c.Agents[0].Run(ctx, args...); err != nil {
		return 0, 0, err
	}
	took = time.Since(began)
	after, err := measure.CPU(c.Agents...)
	return took, after - before, err
}

const keyspace = "bench"

// compare checks that two backup files have the same contents from the benchmark
// keyspace onward. Their headers always differ.
func compare(left, right string) error {
	a, err := os.ReadFile(left)
	if err != nil {
		return err
	}
	b, err := os.ReadFile(right)
	if err != nil {
		return err
	}
	const begin = `{"name":"` + keyspace + `"`
	a, b = a[max(bytes.Index(a, []byte(begin)), 0):], b[max(bytes.Index(b, []byte(begin)), 0):]
	if !bytes.Equal(a, b) {
		return fmt.Errorf("the restored cluster's contents differ from the backup")
	}
	fmt.Printf("the restored cluster has the same keys, values, types and expiries, %d MiB\n", len(a)>>20)
	return nil
}

// generate writes a backup file of registers with 100-byte values, one in ten with an
// expiry time, plus a few keys of other types.
func generate(name string, keys int) error {
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	w, err := backup.NewWriter(f, backup.Head{At: time.Now()})
	if err == nil {
		err = w.Begin(backup.Keyspace{Name: keyspace, Mode: "eventual"})
	}
	var p client.Portion
	for c := range changes(keys) {
		if !p.Add(c) {
			err = errors.Join(err, w.Changes(p.Take()))
			p.Add(c)
		}
	}
	err = errors.Join(err, w.Changes(p.Take()))
	_, eerr := w.End()
	return errors.Join(err, eerr, w.Close(), f.Close())
}

func changes(keys int) iter.Seq[client.Change] {
	expires := time.Now().Add(24 * time.Hour).Truncate(time.Millisecond)
	return func(yield func(client.Change) bool) {
		for i := range keys {
			c := client.Change{Verb: client.VerbPut, Key: keyOf(i), Value: value(i)}
			if i%10 == 0 {
				c.Expires = expires.Add(time.Duration(i) * time.Millisecond)
			}
			switch i % 1000 {
			case 1:
				c = client.Change{Verb: client.VerbCounterAdd, Key: c.Key, N: int64(i)}
			case 2:
				c = client.Change{Verb: client.VerbSetAdd, Key: c.Key, Path: []string{"element"}}
			case 3:
				c = client.Change{Verb: client.VerbMapPut, Key: c.Key, Path: []string{"a", "b"}, Value: c.Value}
			}
			if !yield(c) {
				return
			}
		}
	}
}

func keyOf(i int) string { return fmt.Sprintf("host-%04d/item-%07d", i/500, i) }

func value(i int) []byte { return bytes.Repeat(fmt.Appendf(nil, "%010d", i), 10) }

// writers overwrites registers at a fixed rate. Latency is measured from each write's
// scheduled time, so a slow write also counts against those that it delays.
type writers struct {
	ks         client.Keyspace
	keys, rate int

	mu     sync.Mutex // protects the fields below
	times  []time.Duration
	failed int
}

func (w *writers) start(ctx context.Context) (stop func()) {
	const goroutines = 50
	ctx, cancel := context.WithCancel(ctx)
	var working sync.WaitGroup
	for g := range goroutines {
		working.Go(func() {
			every := time.Second * goroutines / time.Duration(w.rate)
			for due := time.Now().Add(every * time.Duration(g) / goroutines); ctx.Err() == nil; due = due.Add(every) {
				time.Sleep(time.Until(due))
				i := rand.IntN(w.keys/1000)*1000 + 5
				_, err := w.ks.Put(ctx, keyOf(i), value(i+1), nil)
				w.mu.Lock()
				if w.times = append(w.times, time.Since(due)); err != nil && ctx.Err() == nil {
					w.failed++
				}
				w.mu.Unlock()
			}
		})
	}
	return func() { cancel(); working.Wait() }
}

// take returns a summary of the writes since the last call.
func (w *writers) take() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	at := func(p int) float64 { return measure.Millis(measure.Percentile(w.times, p)) }
	text := fmt.Sprintf("%d, p50 %.2f ms, p99 %.2f ms, %d failed", len(w.times), at(50), at(99), w.failed)
	w.times, w.failed = nil, 0
	return text
}
