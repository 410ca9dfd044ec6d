//go:build unix

package nodetest_test

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"math/bits"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"runtime/pprof"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/cputime"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

var (
	fleetSize     = flag.Int("fleet", 0, "nodes of TestFleet; 0 skips it")
	fleetProfiles = flag.String("fleet.profiles", "", "directory for a CPU profile of each phase of TestFleet, and a heap profile")
)

// TestFleet takes three servers and many in-memory agents through a mass start, writes from
// every node, a restart, and the loss of a server. It logs what each phase costs one node.
// CPU times depend on the machine and its load, so they are only reported, for docs/benchmarks.md.
func TestFleet(t *testing.T) {
	size := *fleetSize
	if size == 0 {
		t.Skip(`runs in "make test-all" and "make bench-fleet"; or pass -fleet NODES`)
	}
	// Garbage would otherwise double the heap. The live heap must still fit below the limit.
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(memoryBudget(size) / 100 * 95))
	if size < 1000 {
		runFleet(t, size)
		return
	}
	small, large := runFleet(t, 100), runFleet(t, size)
	t.Logf("an idle node takes %.2f times as much CPU time among %d nodes as among 100", large/small, size)
}

// memoryBudget returns the bytes that a fleet may take: 12 GiB for 1,000 nodes.
func memoryBudget(size int) int64 { return 1<<30 + int64(size)*(11<<30)/1000 }

// runFleet returns the share of a core that an idle node takes.
func runFleet(t *testing.T, size int) (idleCPU float64) {
	outside := outsideBubble(t)
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		// measure runs a phase, and returns the bytes that the average node sent meanwhile.
		measure := func(name string, phase func()) (sent float64) {
			defer profileCPU(outside, name)()
			start, cpu, bytes, heap := time.Now(), cputime.Used(), c.Net.Sent(), allocated()
			phase()
			seconds, ms := time.Since(start).Seconds(), (cputime.Used()-cpu).Seconds()*1e3/float64(size)
			sent = float64(c.Net.Sent()-bytes) / float64(size)
			t.Logf("%-12s %5.1f s; per node: %6.1f ms of CPU (%.2f per s), %7.1f kB sent (%.2f per s), %5.1f MB allocated",
				name, seconds, ms, ms/seconds, sent/1e3, sent/1e3/seconds, float64(allocated()-heap)/1e6/float64(size))
			return sent
		}
		all := newFleet(c, size)

		measure("start", func() {
			for _, m := range all {
				m.Start()
				time.Sleep(20 * time.Millisecond)
			}
			last := time.Now()
			awaitAll(t, all, "is ready", func(n *node.Node) bool { return len(n.NotReady()) == 0 })
			ready := time.Since(last)
			if ready > 30*time.Second {
				t.Errorf("the nodes were ready %v after the last start, want at most 30s", ready)
			}
			notAlive := func(m client.Member) bool { return m.Status != client.MemberAlive }
			awaitAll(t, all, "lists all members", func(n *node.Node) bool {
				members := must(n.Members(t.Context()))
				return len(members) == size && !slices.ContainsFunc(members, notAlive)
			})
			listed := time.Since(last)
			if listed > 40*time.Second {
				t.Errorf("the nodes listed all members %v after the last start, want at most 40s", listed)
			}
			t.Logf("after the last start, all were ready in %v, and listed all members in %v", ready, listed)
		})
		measure("new keyspace", func() {
			put(t, all[0].Node, "app", "first", "v", nil)
			must(0, all[0].Node.Services().Register(t.Context(), client.Service{Name: "first", Port: 80}, nil))
			nodetest.Settle(3 * time.Second)
		})
		measure("first writes", func() {
			for i, m := range all {
				put(t, m.Node, "app", m.Name(), "v", nil)
				must(0, m.Node.Services().Register(t.Context(), client.Service{Name: fmt.Sprint("service", i%20), Port: 80}, nil))
				time.Sleep(min(10*time.Millisecond, 3*time.Second/time.Duration(size)))
			}
			nodetest.Settle(2 * time.Second)
			nodetest.AwaitConverged(t, "app", all...)
		})

		// Writers send lag heartbeats for a minute, and SWIM's backlog from the start grows with the size.
		measure("calm down", func() { nodetest.Settle(max(time.Minute, time.Duration(size)*150*time.Millisecond)) })

		window := measuringWindow(size)
		cpu := cputime.Used()
		idle := measure("idle", func() { nodetest.Settle(window) })
		idleCPU = float64(cputime.Used()-cpu) / float64(window) / float64(size)
		restart := measure("restart", func() {
			all[size/2].Restart()
			nodetest.Settle(window)
		})
		if extra := restart - idle; extra > 20e3 {
			t.Errorf("a restart made each node send %.0f more bytes, want at most 20 kB", extra)
		}

		measure("strong", func() {
			must(0, all[0].Node.CreateKeyspace(t.Context(), client.KeyspaceSpec{Name: "strong", Mode: string(client.ModeStrong), Voters: 3}))
			nodetest.Settle(5 * time.Second)
			for _, m := range all {
				m.Node.KeepOrderedReplica("strong") // as an agent with --consul or --etcd does
				time.Sleep(5 * time.Millisecond)
			}
			nodetest.Settle(5 * time.Second)
			putAtEach(t, all)
		})
		measure("server down", func() {
			all[0].Crash()
			nodetest.Settle(10 * time.Second)
			putAtEach(t, all[1:])
		})

		outside(func() {
			var s runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&s)
			perNode := float64(s.HeapAlloc+s.StackInuse) / float64(size) / (1 << 20)
			peak := peakMemory()
			t.Logf("per node: %.1f MiB of heap and stacks, %d goroutines; the process's peak is %.1f GiB", perNode, runtime.NumGoroutine()/size, float64(peak)/(1<<30))
			if peak > memoryBudget(size) {
				t.Errorf("the peak resident memory is %d bytes; 1,000 nodes must fit in 12 GiB", peak)
			}
			if *fleetProfiles != "" {
				f := must(os.Create(filepath.Join(*fleetProfiles, "heap.prof")))
				defer f.Close()
				must(0, pprof.WriteHeapProfile(f))
			}
		})
		var stops sync.WaitGroup // stopping the nodes one by one would make the others react to each
		for _, m := range all[1:] {
			stops.Go(m.Stop)
		}
		stops.Wait()
	})
	return idleCPU
}

// measuringWindow returns a duration that is longer than sealing takes, and in which every node
// starts the same number of memberlist's periodic push/pulls. These dominate the idle traffic.
func measuringWindow(size int) time.Duration {
	period := 15 * time.Second * time.Duration(1+bits.Len(uint(size-1)/32))
	return (70*time.Second + period - 1) / period * period
}

// newFleet returns stopped machines, of which the first three are servers and seeds.
func newFleet(c *nodetest.Cluster, size int) (all []*nodetest.Machine) {
	name := func(i int) string { return fmt.Sprintf("node-%04d", i) }
	servers := []string{name(0), name(1), name(2)}
	for i := range size {
		cfg := node.Config{Name: name(i), Logger: slog.New(slog.DiscardHandler), Durability: node.DurabilityMemory}
		if i < len(servers) {
			cfg.Server, cfg.Durability, cfg.BootstrapServers = true, "", servers
		}
		for _, seed := range all[:min(i, len(servers))] {
			cfg.Join = append(cfg.Join, seed.Host.Addr(7950))
		}
		all = append(all, c.NewMachine(cfg))
	}
	return all
}

// awaitAll waits until cond has been true for each node. It polls rarely, so that the
// polling is a small part of a phase's cost.
func awaitAll(t *testing.T, all []*nodetest.Machine, what string, cond func(*node.Node) bool) {
	t.Helper()
	deadline := time.Now().Add(3 * time.Minute)
	for _, m := range all {
		for !cond(m.Node) {
			if time.Now().After(deadline) {
				t.Fatalf("not true: %s %s; not ready: %q", m.Name(), what, m.Node.NotReady())
			}
			nodetest.Settle(250 * time.Millisecond)
		}
	}
}

// putAtEach makes one strong put at each node, 5 ms apart.
func putAtEach(t *testing.T, all []*nodetest.Machine) {
	var puts sync.WaitGroup
	for _, m := range all {
		puts.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			ks, err := m.Node.Keyspace(ctx, "strong")
			if err == nil {
				_, err = ks.Put(ctx, m.Name(), []byte("v"), nil)
			}
			if err != nil {
				t.Errorf("strong put at %s: %v", m.Name(), err)
			}
		})
		time.Sleep(5 * time.Millisecond)
	}
	puts.Wait()
}

// outsideBubble returns a function that runs its argument in real time, as the profiler needs.
func outsideBubble(t *testing.T) func(func()) {
	calls, done := make(chan func()), make(chan struct{})
	t.Cleanup(func() { close(calls) })
	go func() {
		for call := range calls {
			call()
			done <- struct{}{}
		}
	}()
	return func(call func()) { calls <- call; <-done }
}

// profileCPU starts a profile if -fleet.profiles is set, and returns the function that ends it.
func profileCPU(outside func(func()), name string) (stop func()) {
	if *fleetProfiles == "" {
		return func() {}
	}
	f := must(os.Create(filepath.Join(*fleetProfiles, name+".prof")))
	outside(func() { must(0, pprof.StartCPUProfile(f)) })
	return func() {
		outside(pprof.StopCPUProfile)
		must(0, f.Close())
	}
}

// peakMemory returns the largest resident size that the process has had, in bytes.
func peakMemory() int64 {
	var usage syscall.Rusage
	must(0, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	if runtime.GOOS == "darwin" {
		return int64(usage.Maxrss)
	}
	return int64(usage.Maxrss) << 10
}

// allocated returns the bytes that the process has allocated since it started.
func allocated() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
