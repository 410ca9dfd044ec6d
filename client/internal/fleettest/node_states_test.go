package fleettest

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// This file is the conformance suite for the states of a node. It takes one node through its
// life, and in each state checks every handle that an application can get from it.

// An entryPoint is what *node.Node and *client.Client have in common.
type entryPoint interface {
	client.Cluster
	Services() client.ServiceCatalog
	Hold(context.Context, client.HoldEntry) (client.Hold, error)
	UpdateMeta(context.Context, map[string]string) error
	WaitReady(context.Context) error
}

// bothWays runs test once with an embedded node and once with a client of it.
func bothWays(t *testing.T, test func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint)) {
	for name, open := range map[string]func(*nodetest.Machine) entryPoint{
		"embedded": func(m *nodetest.Machine) entryPoint { return m.Node },
		"dialed":   func(m *nodetest.Machine) entryPoint { return m.Client(nil) },
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) { test(t, c, open) })
		})
	}
}

func valueOf[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func errOf[T any](_ T, err error) error { return err }

func drain[T any](seq iter.Seq2[T, error]) error {
	for _, err := range seq {
		if err != nil {
			return err
		}
	}
	return nil
}

// An outcome is what an application can conclude from the error of a call.
type outcome string

const (
	ok      outcome = "ok"
	missing outcome = "not found"
	later   outcome = "retry later" // includes a write with an unknown outcome
	closed  outcome = "closed"
)

func outcomeOf(err error) outcome {
	is := func(target error) bool { return errors.Is(err, target) }
	switch {
	case err == nil:
		return ok
	case is(client.ErrClosed):
		return closed
	case is(client.ErrNotFound) && !is(client.ErrJoining):
		return missing
	case slices.ContainsFunc([]error{client.ErrUnavailable, client.ErrNoQuorum, client.ErrJoining, client.ErrUnknownOutcome, client.ErrTimeout}, is):
		return later
	}
	return outcome(err.Error())
}

type nodeState int

const (
	joining nodeState = iota // the node is new, and has not reached its cluster
	ready
	cutOff
	stopped // the embedded node
	down    // the node of a client has stopped
	hungUp  // the client is closed
)

func (s nodeState) String() string {
	return [...]string{"joining", "ready", "cut off", "stopped", "down", "closed"}[s]
}

// A probe is one call, and its outcome in each state. An empty outcome is not checked.
type probe struct {
	name string
	want [4]outcome // see runProbes for the states of a client
	call func(context.Context) error
}

func probes(e entryPoint, data client.Keyspace, jobs client.Strong) []probe {
	var (
		localWrite = [4]outcome{ok, ok, ok, closed}
		// A stopped node still answers from its memory.
		localRead = [4]outcome{ok, ok, ok, ok}
		// A new node that is alone serves what it has, which is nothing.
		readKey = [4]outcome{missing, ok, ok, ok}
		quorum  = [4]outcome{later, ok, later, closed}
	)
	release := func(ctx context.Context, held client.Held, err error) error {
		if err != nil {
			return err
		}
		return held.Unlock(ctx)
	}
	firstEvent := func(ctx context.Context, ks client.Keyspace) error {
		w, err := ks.Watch(ctx, "", nil)
		if err != nil {
			return err
		}
		defer w.Close()
		return errOf(w.Next(ctx))
	}
	return []probe{
		{"Put", localWrite, func(ctx context.Context) error { return errOf(data.Put(ctx, "put", nil, nil)) }},
		{"Delete", localWrite, func(ctx context.Context) error { return errOf(data.Delete(ctx, "deleted", nil)) }},
		{"Counter.Add", localWrite, func(ctx context.Context) error { return errOf(client.CounterOf(data, "counter").Add(ctx, 1)) }},
		{"Get", readKey, func(ctx context.Context) error { return errOf(data.Get(ctx, "k", nil)) }},
		{"View", readKey, func(ctx context.Context) error { return errOf(data.View(ctx, "k", nil)) }},
		{"List", localRead, func(ctx context.Context) error { return drain(data.List(ctx, "", nil)) }},
		{"Info", localRead, func(ctx context.Context) error { return errOf(data.Info(ctx)) }},
		{"Watch", localWrite, func(ctx context.Context) error { return firstEvent(ctx, data) }},

		{"strong Put", quorum, func(ctx context.Context) error { return errOf(jobs.Put(ctx, "put", nil, nil)) }},
		{"strong Delete", quorum, func(ctx context.Context) error { return errOf(jobs.Delete(ctx, "deleted", nil)) }},
		{"strong Get", quorum, func(ctx context.Context) error { return errOf(jobs.Get(ctx, "k", nil)) }},
		{"strong List", quorum, func(ctx context.Context) error { return drain(jobs.List(ctx, "", nil)) }},
		{"strong Watch", quorum, func(ctx context.Context) error { return firstEvent(ctx, jobs) }},
		{"Txn", quorum, func(ctx context.Context) error {
			return errOf(jobs.Txn(ctx, &client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: "txn"}}}}))
		}},
		{"NewSession", quorum, func(ctx context.Context) error {
			session, err := jobs.NewSession(ctx, nil)
			if err != nil {
				return err
			}
			return session.Close(ctx)
		}},
		{"Lock", quorum, func(ctx context.Context) error {
			held, err := jobs.Lock(ctx, "lock", &client.LockOptions{TTL: 5 * time.Second})
			return release(ctx, held, err)
		}},
		{"Campaign", quorum, func(ctx context.Context) error {
			held, err := jobs.Campaign(ctx, "campaign", nil, &client.LockOptions{TTL: 5 * time.Second})
			return release(ctx, held, err)
		}},
		{"Observe", localWrite, func(ctx context.Context) error { // reports an unknown leader without a quorum
			observer := valueOf(jobs.Observe(ctx, "campaign"))
			defer observer.Close()
			return errOf(observer.Next(ctx))
		}},
		{"Allocator.Define", quorum, func(ctx context.Context) error { return jobs.Allocator("pool").Define(ctx, 1, 9) }},

		{"Keyspace", localRead, func(ctx context.Context) error { return errOf(e.Keyspace(ctx, "data")) }},
		{"Strong", localWrite, func(ctx context.Context) error { return errOf(e.Strong(ctx, "jobs")) }},
		{"Members", localRead, func(ctx context.Context) error { return errOf(e.Members(ctx)) }},
		{"Keyspaces", localRead, func(ctx context.Context) error { return errOf(e.Keyspaces(ctx)) }},
		{"UpdateMeta", localWrite, func(ctx context.Context) error { return e.UpdateMeta(ctx, map[string]string{"k": "v"}) }},
		{"WaitReady", quorum, e.WaitReady},
		// A voter describes its group without a quorum.
		{"StrongInfo", [4]outcome{later, ok, "", closed}, func(ctx context.Context) error { return errOf(e.StrongInfo(ctx, "jobs")) }},
		{"CreateKeyspace", quorum, func(ctx context.Context) error {
			return e.CreateKeyspace(ctx, client.KeyspaceSpec{Name: "more", Mode: client.StrongMode})
		}},
		{"Hold", localWrite, func(ctx context.Context) error {
			hold, err := e.Hold(ctx, client.HoldEntry{Keyspace: "data", Key: "briefly"})
			if err != nil {
				return err
			}
			return hold.Close()
		}},
		{"Services.Register", localWrite, func(ctx context.Context) error { return e.Services().Register(ctx, client.Service{Name: "web"}, nil) }},
		{"Services.Instances", [4]outcome{later, ok, ok, ok}, func(ctx context.Context) error { return errOf(e.Services().Instances(ctx, nil)) }},
	}
}

// offlineProbes are the calls that a client answers without its node.
var offlineProbes = []string{"Keyspace", "Strong", "Observe"}

const probeTimeout = 8 * time.Second

var cliFlag = regexp.MustCompile(`(^|[ (])--[a-z]`)

// runProbes makes all calls at once, and checks their outcomes and that they honor the deadline.
func runProbes(t *testing.T, state nodeState, embedded bool, all []probe) {
	t.Helper()
	var wg sync.WaitGroup
	for _, p := range all {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), probeTimeout)
			defer cancel()
			start := time.Now()
			err := p.call(ctx)
			whileDown := later
			if slices.Contains(offlineProbes, p.name) {
				whileDown = ok
			}
			if want := append(p.want[:], whileDown, closed)[state]; want != "" && outcomeOf(err) != want {
				t.Errorf("%v: %s: got %s (%v), want %s", state, p.name, outcomeOf(err), err, want)
			}
			if took := time.Since(start); took > probeTimeout+time.Second {
				t.Errorf("%v: %s took %v, with a timeout of %v", state, p.name, took, probeTimeout)
			}
			if embedded && cliFlag.MatchString(fmt.Sprint(err)) {
				t.Errorf("%v: the error of %s names a CLI flag: %v", state, p.name, err)
			}
		})
	}
	wg.Wait()
}

// followers are the handles that live through all states.
type followers struct {
	maps    map[string]*client.Map
	members *client.Membership
	hold    client.Hold
	leading atomic.Bool
	led     chan error // receives the result of RunAsLeader
}

func follow(t *testing.T, e entryPoint, data client.Keyspace, jobs client.Strong) *followers {
	f := &followers{
		maps: map[string]*client.Map{
			"eventual": client.NewMap(data, "k", nil),
			"strong":   client.NewMap(jobs, "k", nil),
			"unused":   client.NewMap(valueOf(e.Keyspace(t.Context(), "unused")), "", nil),
		},
		members: client.NewMembership(e, nil),
		hold:    valueOf(e.Hold(t.Context(), client.HoldEntry{Keyspace: "data", Key: "held"})),
		led:     make(chan error, 1),
	}
	go func() {
		f.led <- client.RunAsLeader(t.Context(), jobs, "leader", nil, func(ctx context.Context, _ client.FencingToken) error {
			f.leading.Store(true)
			defer f.leading.Store(false)
			<-ctx.Done()
			return nil
		})
	}()
	t.Cleanup(func() {
		for _, m := range f.maps {
			m.Close()
		}
		f.members.Close()
	})
	return f
}

// check returns an error unless the followers reflect a state that is not final.
func (f *followers) check(state nodeState, clusterSize int) error {
	for name, m := range f.maps {
		keys := 1
		if state == joining || name == "unused" {
			keys = 0
		}
		if _, stale := m.Stale(); m.Err() != nil || m.Len() != keys || stale == (state == ready) {
			return fmt.Errorf("%v: the %s map has %d keys, stale = %v, error %v", state, name, m.Len(), stale, m.Err())
		}
	}
	live := 1
	if state == ready {
		live = clusterSize
	}
	if _, stale := f.members.Stale(); stale != (state == down) || !stale && len(f.members.Live()) != live || f.members.Err() != nil {
		return fmt.Errorf("%v: the membership has %d members, stale = %v, error %v", state, len(f.members.Live()), stale, f.members.Err())
	}
	if len(f.led) > 0 {
		return fmt.Errorf("%v: RunAsLeader has returned %v", state, <-f.led)
	}
	if f.leading.Load() != (state == ready) || f.hold.Err() != nil {
		return fmt.Errorf("%v: leading = %v, and the hold has the error %v", state, f.leading.Load(), f.hold.Err())
	}
	return nil
}

func (f *followers) checkClosed(t *testing.T) {
	t.Helper()
	ends := map[string]interface {
		Done() <-chan struct{}
		Err() error
	}{"membership": f.members, "hold": f.hold}
	for name, m := range f.maps {
		ends[name+" map"] = m
	}
	for name, end := range ends {
		if !wait.Closed(end.Done()) || !errors.Is(end.Err(), client.ErrClosed) {
			t.Errorf("stopped: the %s has done = %v and the error %v, want ErrClosed", name, wait.Closed(end.Done()), end.Err())
		}
	}
	if len(f.led) == 0 {
		t.Error("stopped: RunAsLeader has not returned")
	} else if err := <-f.led; !errors.Is(err, client.ErrClosed) {
		t.Errorf("stopped: RunAsLeader returned %v, want ErrClosed", err)
	}
}

func TestHandlesInEveryNodeState(t *testing.T) {
	for _, server := range []bool{false, true} {
		t.Run(fmt.Sprint("server=", server), func(t *testing.T) {
			bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
				ctx := t.Context()
				servers := c.Form(nodetest.Shape{Servers: 3})
				c.CreateStrong("jobs", 3)
				for _, name := range []string{"data", "jobs"} {
					valueOf(valueOf(servers[0].Node.Keyspace(ctx, name)).Put(ctx, "k", nil, nil))
				}

				c.Net.Isolate("new")
				m := c.Start(node.Config{Name: "new", Server: server, Join: []string{servers[0].JoinAddr(server)}})
				nodetest.Settle(10 * time.Second)
				e := open(m)
				data, jobs := valueOf(e.Keyspace(ctx, "data")), valueOf(e.Strong(ctx, "jobs"))
				f := follow(t, e, data, jobs)
				_, embedded := e.(*node.Node)
				verify := func(state nodeState) {
					t.Helper()
					nodetest.AwaitNil(t, func() error { return f.check(state, 4) })
					runProbes(t, state, embedded, probes(e, data, jobs))
					if err := f.check(state, 4); err != nil {
						t.Error(err)
					}
				}
				verify(joining)

				c.Net.Heal()
				nodetest.AwaitReady(t, c.Machines()...)
				if server {
					if err := servers[0].Node.Decommission(ctx, "s3"); err != nil { // moves a replica of jobs to the new server
						t.Fatal(err)
					}
					nodetest.AwaitVoters(t, "jobs", 3, m)
				}
				verify(ready)

				c.Net.Isolate("new")
				nodetest.Await(t, "the node is not ready", func() bool { return len(m.Node.NotReady()) > 0 })
				verify(cutOff)

				c.Net.Heal()
				nodetest.AwaitReady(t, c.Machines()...)
				verify(ready)

				end := stopped
				if embedded {
					m.Stop()
				} else {
					m.Stop()
					verify(down)
					m.Start()
					nodetest.AwaitReady(t, c.Machines()...)
					verify(ready)
					end = hungUp
					e.(*client.Client).Close()
				}
				nodetest.Settle(5 * time.Second)
				runProbes(t, end, embedded, probes(e, data, jobs))
				f.checkClosed(t)
			})
		})
	}
}

// A strong call whose context is done before it starts has no effect, and its error says so.
func TestStrongCallWithCanceledContext(t *testing.T) {
	bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		machines := c.Form(nodetest.Shape{Servers: 3, Agents: 1})
		c.CreateStrong("jobs", 3)
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		for _, m := range machines {
			jobs := valueOf(open(m).Strong(t.Context(), "jobs"))
			for name, err := range map[string]error{
				"Put":    errOf(jobs.Put(canceled, "k", nil, nil)),
				"Delete": errOf(jobs.Delete(canceled, "k", nil)),
				"Get":    errOf(jobs.Get(canceled, "k", nil)),
				"List":   drain(jobs.List(canceled, "", nil)),
				"Lock":   errOf(jobs.Lock(canceled, "k", nil)),
			} {
				if !errors.Is(err, context.Canceled) || outcomeOf(err) == later {
					t.Errorf("%s at %s: got %v, want only context.Canceled", name, m.Name(), err)
				}
			}
			nodetest.Settle(time.Second)
			if _, err := jobs.Get(t.Context(), "k", nil); !errors.Is(err, client.ErrNotFound) {
				t.Errorf("Get at %s after a canceled Put: got %v, want ErrNotFound", m.Name(), err)
			}
		}
	})
}

func TestStrongWriteCanceledInFlightDoesNotBlameTheQuorum(t *testing.T) {
	bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		machines := c.Form(nodetest.Shape{Servers: 3, Agents: 1})
		c.CreateStrong("jobs", 3)
		for _, m := range machines {
			jobs := valueOf(open(m).Strong(t.Context(), "jobs"))
			valueOf(jobs.Put(t.Context(), "k", nil, nil)) // opens the connections
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(nodetest.Latency/2, cancel)
			_, err := jobs.Put(ctx, "k", nil, nil)
			if !errors.Is(err, context.Canceled) || !errors.Is(err, client.ErrUnknownOutcome) || regexp.MustCompile("quorum|leader").MatchString(err.Error()) {
				t.Errorf("Put at %s: got %v, want an unknown outcome that is due to the cancellation", m.Name(), err)
			}
		}
	})
}

// New nodes that have met only each other are ready, but know nothing of the cluster's keyspaces.
func TestStrongHandleWaitsForServersBesideAnotherNewNode(t *testing.T) {
	for _, servers := range []bool{false, true} {
		t.Run(fmt.Sprint("servers=", servers), func(t *testing.T) {
			bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
				ctx := t.Context()
				server := c.Form(nodetest.Shape{Servers: 1})[0]
				c.CreateStrong("jobs", 1)
				valueOf(valueOf(server.Node.Strong(ctx, "jobs")).Put(ctx, "k", nil, nil))
				seed := server.JoinAddr(false)
				server.Stop()
				first := c.Start(node.Config{Name: "first", Server: servers, Join: []string{seed}})
				second := c.Start(node.Config{Name: "second", Server: servers, Join: []string{seed, first.JoinAddr(false)}})
				nodetest.Settle(20 * time.Second)

				jobs := valueOf(open(second).Strong(ctx, "jobs"))
				m := client.NewMap(jobs, "", nil)
				defer m.Close()
				if _, err := jobs.Put(ctx, "lost", nil, nil); !errors.Is(err, client.ErrJoining) {
					t.Errorf("Put before any server was reached: got %v, want ErrJoining", err)
				}
				// Programs for version 0.4 test for ErrNotFound, and then create the keyspace.
				for _, err := range []error{errOf(jobs.Get(ctx, "k", nil)), errOf(jobs.Lock(ctx, "k", nil))} {
					if !errors.Is(err, client.ErrJoining) || !errors.Is(err, client.ErrNoKeyspace) || !errors.Is(err, client.ErrNotFound) {
						t.Errorf("got %v, want an error that matches ErrJoining, ErrNoKeyspace and ErrNotFound", err)
					}
				}
				nodetest.Settle(10 * time.Second)
				server.Start()
				nodetest.Await(t, "the map has the key, or has ended", func() bool { return m.Len() == 1 || m.Err() != nil })
				if m.Err() != nil {
					t.Error(m.Err())
				}
			})
		})
	}
}

// A cluster without servers has no strong keyspaces, so its members need not wait for one.
func TestStrongHandleAtCutOffNodeWithoutServers(t *testing.T) {
	bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		m := c.Form(nodetest.Shape{Agents: 2})[0]
		nodetest.Settle(10 * time.Second)
		c.Net.Isolate(m.Name())
		nodetest.Await(t, "the node is cut off", func() bool { return len(m.Node.NotReady()) > 0 })
		jobs := valueOf(open(m).Strong(t.Context(), "jobs"))
		for name, err := range map[string]error{"Get": errOf(jobs.Get(t.Context(), "k", nil)), "Lock": errOf(jobs.Lock(t.Context(), "k", nil))} {
			if !errors.Is(err, client.ErrNotFound) {
				t.Errorf("%s: got %v, want ErrNotFound", name, err)
			}
		}
	})
}

func TestStrongHandleCreatesNoEventualKeyspace(t *testing.T) {
	bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		ctx, agent := t.Context(), c.Form(nodetest.Shape{Servers: 1, Agents: 1})[1]
		jobs := valueOf(open(agent).Strong(ctx, "jobs"))
		for _, when := range []string{"before the creation", "after the removal"} {
			nodetest.Settle(5 * time.Second)
			if _, err := jobs.Put(ctx, "k", nil, nil); !errors.Is(err, client.ErrNoKeyspace) {
				t.Fatalf("Put %s: got %v, want ErrNoKeyspace", when, err)
			}
			c.CreateStrong("jobs", 1)
			valueOf(jobs.Put(ctx, "k", nil, nil))
			if err := agent.Node.RemoveKeyspace(ctx, "jobs"); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestStrongHandleRejectsEventualKeyspace(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		ctx, agent := t.Context(), c.Form(nodetest.Shape{Servers: 1, Agents: 1})[1]
		valueOf(valueOf(agent.Node.Keyspace(ctx, "jobs")).Put(ctx, "k", nil, nil))
		nodetest.Settle(10 * time.Second)
		jobs := valueOf(agent.Client(nil).Strong(ctx, "jobs"))
		errs := make(map[string]error)
		_, errs["Put"] = jobs.Put(ctx, "other", nil, nil)
		_, errs["Get"] = jobs.Get(ctx, "k", nil)
		_, errs["Update"] = jobs.Update(ctx, []client.Change{{Verb: client.VerbPut, Key: "other"}}, nil)
		for _, err := range jobs.List(ctx, "", nil) {
			errs["List"] = err
		}
		w, err := jobs.Watch(ctx, "", nil)
		if err == nil {
			defer w.Close()
			_, err = w.Next(ctx)
		}
		errs["Watch"] = err
		for call, err := range errs {
			if !errors.Is(err, client.ErrNeedsStrong) {
				t.Errorf("%s: got %v, want ErrNeedsStrong", call, err)
			}
		}
		// The released CLI relies on this.
		if n, err := client.DeletePrefix(ctx, jobs, ""); n != 1 || err != nil {
			t.Errorf("DeletePrefix: got %d and %v, want 1 deleted key", n, err)
		}
	})
}

func TestStrongMapWaitsAtNodeThatKnowsEarlierEventualKeyspace(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		ctx := t.Context()
		machines := c.Form(nodetest.Shape{Servers: 1, Agents: 1})
		server, agent := machines[0], machines[1]
		valueOf(valueOf(agent.Node.Keyspace(ctx, "jobs")).Put(ctx, "old", nil, nil))
		nodetest.Settle(10 * time.Second)
		agent.Stop()
		if err := server.Node.RemoveKeyspace(ctx, "jobs"); err != nil {
			t.Fatal(err)
		}
		c.CreateStrong("jobs", 1)
		valueOf(valueOf(server.Node.Strong(ctx, "jobs")).Put(ctx, "k", nil, nil))
		c.Net.Isolate(agent.Name())
		agent.Start()

		m := client.NewMap(valueOf(agent.Client(nil).Strong(ctx, "jobs")), "", nil)
		defer m.Close()
		nodetest.Settle(10 * time.Second)
		if m.Len() != 0 {
			t.Error("the map has the keys of the eventual keyspace")
		}
		c.Net.Heal()
		nodetest.Settle(time.Minute)
		if _, ok := m.Get("k"); !ok || m.Err() != nil {
			t.Errorf("after the partition: has the key: %t, error: %v", ok, m.Err())
		}
	})
}

func TestStrongMapWaitsAtNodeThatMissedTheCreation(t *testing.T) {
	bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		ctx := t.Context()
		machines := c.Form(nodetest.Shape{Servers: 1, Agents: 1})
		server, agent := machines[0], machines[1]
		nodetest.Settle(10 * time.Second)
		agent.Stop()
		c.CreateStrong("jobs", 1)
		valueOf(valueOf(server.Node.Strong(ctx, "jobs")).Put(ctx, "k", nil, nil))
		c.Net.Isolate(agent.Name())
		agent.Start()

		jobs := valueOf(open(agent).Strong(ctx, "jobs"))
		m := client.NewMap(jobs, "", nil)
		defer m.Close()
		if _, err := jobs.Put(ctx, "lost", nil, nil); !errors.Is(err, client.ErrJoining) {
			t.Errorf("Put before any server was reached: got %v, want ErrJoining", err)
		}
		nodetest.Settle(10 * time.Second)
		c.Net.Heal()
		nodetest.Await(t, "the map has the key, or has ended", func() bool { return m.Len() == 1 || m.Err() != nil })
		if m.Err() != nil {
			t.Error(m.Err())
		}
	})
}

// A server without a disk and without seeds looks like a new cluster until a member dials it.
func TestWipedServerDoesNotReportStrongDataAsMissing(t *testing.T) {
	calls := map[string]func(context.Context, client.Strong) error{
		"Get": func(ctx context.Context, s client.Strong) error { return errOf(s.Get(ctx, "k", nil)) },
		"Txn": func(ctx context.Context, s client.Strong) error {
			return errOf(s.Txn(ctx, &client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: "k"}}}}))
		},
	}
	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
				ctx := t.Context()
				server := c.Form(nodetest.Shape{Servers: 3})[0]
				c.CreateStrong("jobs", 3)
				valueOf(valueOf(server.Node.Strong(ctx, "jobs")).Put(ctx, "k", nil, nil))
				server.Crash()
				server.Disk.Wipe()
				server.Config.Join = nil
				c.Net.Isolate(server.Name(), "new")
				server.Start()
				empty := c.Start(node.Config{Name: "new", Join: []string{server.JoinAddr(false)}}) // syncing with it proves nothing
				if err := empty.Node.WaitReady(ctx); err != nil {
					t.Fatal(err)
				}
				jobs := valueOf(open(server).Strong(ctx, "jobs"))
				time.AfterFunc(time.Second, c.Net.Heal)
				if err := call(ctx, jobs); errors.Is(err, client.ErrNotFound) {
					t.Errorf("got %v for a key that exists", err)
				}
				nodetest.AwaitNil(t, func() error { return call(ctx, jobs) })
			})
		})
	}
}

// The first call at a new cluster's only server waits for the placement table.
func TestNewServerReportsMissingStrongKeyspace(t *testing.T) {
	bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		server := c.Start(node.Config{Name: "s1", Server: true, BootstrapServers: []string{"s1"}})
		_, err := valueOf(open(server).Strong(t.Context(), "jobs")).Get(t.Context(), "k", nil)
		if outcomeOf(err) != missing {
			t.Errorf("got %v, want ErrNotFound", err)
		}
	})
}
