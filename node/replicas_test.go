package node_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/trust"
)

// A deployment creates identical in-memory servers, which the DNS name "app" resolves to.
type deployment struct {
	cluster   *nodetest.Cluster
	authority string
	dns       *testnet.Service
	disks     bool               // run gives each replica a disk and HandOver
	configure func(*node.Config) // if not nil, edits the configuration of each new replica
}

func newDeployment(t *testing.T, c *nodetest.Cluster) *deployment {
	return &deployment{cluster: c, dns: c.Net.Service("app"), authority: writeAuthority(t, must(trust.NewAuthority(7, time.Now())))}
}

// add lists a new replica in DNS, and does not start it.
func (d *deployment) add(name string) *nodetest.Machine {
	m := d.cluster.NewMachine(node.Config{
		Name: name, Authority: d.authority, Join: []string{"app:7950"}, BootstrapExpect: 3,
		Durability: node.DurabilityMemory, HTTP: "off", StrongKeyspaces: []string{"jobs"},
	})
	m.Config.Bind = m.Host.Addr(7950)
	if d.configure != nil {
		d.configure(&m.Config)
	}
	d.dns.Add(m.Host)
	return m
}

func (d *deployment) start(names ...string) (started []*nodetest.Machine) {
	for _, name := range names {
		m := d.add(name)
		m.Start()
		started = append(started, m)
	}
	return started
}

func (d *deployment) unlist(m *nodetest.Machine) { d.dns.Remove(m.Host) }

// requireWaiting fails the test unless each server has no Raft group, and gives the reason.
func requireWaiting(t *testing.T, reason string, machines ...*nodetest.Machine) {
	t.Helper()
	for _, m := range machines {
		if got := strings.Join(m.Node.NotReady(), "; "); !strings.Contains(got, reason) {
			t.Fatalf("%s is not ready because of %q, want %q", m.Name(), got, reason)
		}
	}
}

func TestReplicasBootstrapOnceEnoughAgree(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		d := newDeployment(t, c)
		all := d.start("m", "n")
		nodetest.Settle(40 * time.Second)
		requireWaiting(t, "2 of the 3 expected servers", all...)

		all[1].Crash()
		d.unlist(all[1])
		all = append(all[:1], d.start("z", "a", "b")...)
		nodetest.AwaitReady(t, all...)
		nodetest.AwaitVoters(t, "_system", 3, all...)
	})
}

// New replicas that cannot reach the live ones wait, however many they are, and join when they can.
func TestNewReplicasNeverBootstrapBesideLiveOnes(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		d := newDeployment(t, c)
		old := d.start("old1", "old2", "old3")
		nodetest.AwaitReady(t, old...)
		mustPut(t, openStrong(t, old[0].Node, "jobs"), "k", "v", nil)

		names := []string{"new1", "new2", "new3", "new4"}
		for _, name := range names {
			c.Net.Host(name)
		}
		c.Net.Isolate(names...)
		fresh := d.start(names...)
		nodetest.Settle(45 * time.Second)
		requireWaiting(t, "may belong to an existing cluster", fresh...)

		c.Net.Heal()
		nodetest.AwaitReady(t, slices.Concat(old, fresh)...)
		awaitValue(t, openStrong(t, fresh[0].Node, "jobs"), "k", "v")
	})
}

// A name that leads to only some replicas, as that of a load balancer does, could hide a live cluster.
func TestReplicasRequireCompleteSeeds(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		d := newDeployment(t, c)
		all := []*nodetest.Machine{d.add("a"), d.add("b"), d.add("c")}
		d.unlist(all[2])
		for _, m := range all {
			m.Start()
		}
		nodetest.Settle(20 * time.Second)
		requireWaiting(t, "do not include server c", all[:2]...)
		requireWaiting(t, "has not created or found", all[2])
	})
}

// A replicaEvent is a step of runReplica.
type replicaEvent struct {
	At   time.Time
	Name string
	Kind string // ready, leads, wrote or resigns
	Key  string
}

// runReplica runs an application whose leader writes keys. It never unlocks, because Run does.
func runReplica(ctx context.Context, cfg node.Config, report func(replicaEvent)) error {
	return node.Run(ctx, cfg, func(ctx context.Context, n *node.Node) error {
		event := func(kind, key string) { report(replicaEvent{time.Now(), n.Name(), kind, key}) }
		if err := n.WaitReady(ctx); err != nil {
			return err
		}
		jobs := must(n.Strong(ctx, "jobs"))
		if _, err := jobs.Put(ctx, "started/"+n.Name(), nil, nil); err != nil {
			return err
		}
		event("ready", "started/"+n.Name())
		leader, err := jobs.Campaign(ctx, "leader", nil, nil)
		if err != nil {
			return err
		}
		event("leads", "")
		defer event("resigns", "")
		for i := 0; !wait.Closed(leader.Lost()); i++ {
			key := fmt.Sprint(n.Name(), "/", i)
			if _, err := jobs.Put(context.WithoutCancel(ctx), key, nil, nil); err != nil {
				return err
			}
			event("wrote", key)
			if err := wait.Sleep(ctx, 200*time.Millisecond); err != nil {
				return err
			}
		}
		return errors.New("lost the leadership")
	})
}

// checkReplicaEvents checks that leaders never overlapped, and that n has every acknowledged key.
// It returns the longest time without a leader.
func checkReplicaEvents(t *testing.T, events []replicaEvent, n *node.Node) (gap time.Duration) {
	t.Helper()
	stored := map[string]bool{"": true}
	for e, err := range openStrong(t, n, "jobs").List(t.Context(), "", nil) {
		if err != nil {
			t.Fatal(err)
		}
		stored[e.Key] = true
	}
	slices.SortStableFunc(events, func(a, b replicaEvent) int { return a.At.Compare(b.At) })
	var last replicaEvent // the latest change of leadership
	for _, e := range events {
		switch {
		case !stored[e.Key]:
			t.Errorf("the acknowledged key %s is lost", e.Key)
		case e.Kind == "leads" && last.Kind == "leads":
			t.Errorf("%s leads while %s does", e.Name, last.Name)
		case e.Kind == "leads" && last.Kind != "":
			gap = max(gap, e.At.Sub(last.At))
		}
		if e.Kind == "leads" || e.Kind == "resigns" {
			last = e
		}
	}
	if last.Kind != "leads" {
		t.Error("no replica leads at the end")
	}
	return gap
}

// Even rounds start the new replica first, and odd rounds stop the old one first.
func TestRunReplacesReplicasWithoutDisks(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		d := newDeployment(t, c)
		var mu sync.Mutex // protects events
		var events []replicaEvent
		report := func(e replicaEvent) {
			mu.Lock()
			defer mu.Unlock()
			events = append(events, e)
		}
		await := func(kind string, count int) {
			nodetest.Await(t, fmt.Sprint(count, " replicas reported ", kind), func() bool {
				mu.Lock()
				defer mu.Unlock()
				return len(slices.DeleteFunc(slices.Clone(events), func(e replicaEvent) bool { return e.Kind != kind })) >= count
			})
		}
		var stops []func() error
		start := func() {
			m := d.add(fmt.Sprint("app-", len(stops)))
			ctx, terminate := context.WithCancel(context.Background())
			exited := make(chan error, 1)
			go func() { exited <- runReplica(ctx, m.Config, report) }()
			stop := sync.OnceValue(func() error {
				defer d.unlist(m)
				terminate()
				return <-exited
			})
			t.Cleanup(func() { stop() }) // the last replicas may fail, because they lose their quorum
			stops = append(stops, stop)
		}
		for range 3 {
			start()
		}
		await("ready", 3)
		for round := range tier.Short(4, 20) {
			if round%2 == 1 {
				stops[round]() // the second call returns the same result
			}
			start()
			await("ready", len(stops))
			if err := stops[round](); err != nil {
				t.Fatalf("app-%d: %v", round, err)
			}
		}
		nodetest.Settle(time.Second)

		observer := d.add("observer")
		observer.Config.BootstrapExpect = 0
		mu.Lock()
		seen := slices.Clone(events)
		mu.Unlock()
		observer.Start()
		nodetest.AwaitVoters(t, "jobs", 3, observer)
		gap := checkReplicaEvents(t, seen, observer.Node)
		if t.Logf("longest time without a leader: %v", gap); gap >= time.Second {
			t.Error("want less than 1s")
		}
	})
}

// A crashed spare server makes the cluster refuse a leave, because the spare might return. A replica
// that stops anyway must be replaced at once, and not after the five minutes for a failed voter.
func TestReplicasAreReplacedAfterSpareCrashed(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		d := newDeployment(t, c)
		start := func(name string) *nodetest.Machine {
			m := d.add(name)
			m.Config.LeaveOnStop = true
			m.Start()
			return m
		}
		all := []*nodetest.Machine{start("a"), start("b"), start("c")}
		nodetest.AwaitReady(t, all...)
		mustPut(t, openStrong(t, all[0].Node, "jobs"), "k", "v", nil)
		spare := start("spare")
		nodetest.Settle(2 * time.Second)
		spare.Crash()
		d.unlist(spare)
		nodetest.Settle(10 * time.Second)
		all[0].Stop()
		d.unlist(all[0])
		nodetest.Settle(10 * time.Second) // until it no longer counts as alive
		successor, began := start("d"), time.Now()
		nodetest.AwaitVoters(t, "jobs", 3, successor)
		if took := time.Since(began); took > time.Minute {
			t.Errorf("the voter was replaced after %v", took)
		}
	})
}

// A rollout stops the next replica once the new one is ready, and that handover may run out of time.
func TestNewReplicaIsReadyOnlyOnceItVotes(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		d := newDeployment(t, c)
		old := d.start("a", "b", "c")
		nodetest.AwaitReady(t, old...)
		mustPut(t, openStrong(t, old[0].Node, "jobs"), "k", "v", nil)
		if err := old[0].Node.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		d.unlist(old[0])

		slow := d.add("d")
		for _, m := range old {
			c.Net.SetDelay(testnet.Route{From: m.Name(), To: "d"}, 200*time.Millisecond)
		}
		slow.Start()
		nodetest.Await(t, "d is ready", func() bool { return len(slow.Node.NotReady()) == 0 })
		old[1].Crash()
		awaitValue(t, openStrong(t, slow.Node, "jobs"), "k", "v")

		old[2].Crash() // d now has the only copy, so the rollout must not continue
		late := d.start("e")
		nodetest.Settle(20 * time.Second)
		requireWaiting(t, "has not registered", late...)
	})
}

// A registry that does not even list the caller says nothing about the live replicas.
func TestReplicaDistrustsEmptySeeds(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Start(node.Config{Name: "a", BootstrapExpect: 1, Seeds: func(context.Context) ([]string, error) { return nil, nil }})
		nodetest.Settle(40 * time.Second)
		requireWaiting(t, "must list every replica", m)
		requireWaiting(t, "has not created or found", m)
	})
}

// A name or a function can list many addresses, so the reason must say which one is silent.
func TestSilentSeedIsNamed(t *testing.T) {
	t.Parallel()
	for _, source := range []string{"DNS", "function"} {
		t.Run(source, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				d := newDeployment(t, c)
				all := []*nodetest.Machine{d.add("a"), d.add("b"), d.add("c")}
				silent := d.add("never-started").Config.Bind
				var log strings.Builder
				logger := slog.New(slog.NewTextHandler(&log, nil))
				for _, m := range all {
					m.Config.Logger = logger
					if source == "function" {
						m.Config.Join = nil
						m.Config.Seeds = func(context.Context) ([]string, error) { return []string{"app"}, nil }
					}
					m.Start()
				}
				nodetest.Settle(20 * time.Second)
				want := silent + ", which has not answered"
				requireWaiting(t, want, all...)
				for _, m := range all {
					m.Crash()
				}
				if got := strings.Count(log.String(), want); got != len(all) {
					t.Errorf("the logs have %q %d times, want once for each replica", want, got)
				}
			})
		})
	}
}
