package node_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

var (
	roamOps   = flag.Int("roam.ops", 4_000, "number of operations in TestRoamingSessions")
	roamNodes = flag.Int("roam.nodes", 5, "number of nodes in TestRoamingSessions")
	roamDelay = flag.Duration("roam.latency", nodetest.Latency, "one-way network latency in TestRoamingSessions")
	roamStart = flag.Int("roam.starts", 0, "number of nodes that write and leave before TestRoamingSessions starts; their incarnations remain")
)

// roamers is the state shared by client sessions that send each operation to a random
// node. Every key has a single writer, which writes increasing numbers, so that a stale
// read can be detected.
type roamers struct {
	t           *testing.T
	nodes       []*nodetest.Machine
	handles     []client.Keyspace
	ops         atomic.Int64
	behind      atomic.Int64 // operations that timed out or returned ErrNotCaughtUp
	mu          sync.Mutex   // protects the fields below
	waits       []time.Duration
	hadSiblings map[string]bool // keys in which a session other than the writer saw siblings
}

// A roamer is one client session, with a record of what it has observed.
type roamer struct {
	*roamers
	id      int
	rand    *rand.Rand
	session *client.RoamingSession
	count   int // operations so far; the value of the next write
	adds    int64
	// floor holds the oldest state that a read of each key may return: twice the last
	// value observed, plus one if the key was then seen deleted.
	floor map[string]int
	total int64 // lowest value that the shared counter may have
}

func (r *roamer) at() client.Keyspace {
	return r.session.Keyspace(r.handles[r.rand.IntN(len(r.handles))])
}

func (r *roamer) violation(format string, args ...any) {
	r.t.Errorf("session %d, operation %d: %s", r.id, r.ops.Load(), fmt.Sprintf(format, args...))
}

// saw checks the value n, read from key, against the session's earlier observations. n
// is 0 if the key was absent.
func (r *roamer) saw(key string, n int) {
	floor := r.floor[key]
	switch {
	case n == 0 && floor > 0:
		r.floor[key] = floor | 1
	case n > 0 && 2*n < floor:
		r.violation("%s is %d after %d.%d", key, n, floor/2, floor%2*5)
	case n > 0:
		r.floor[key] = 2 * n
	}
}

// wrote records a write by this session.
func (r *roamer) wrote(key string, n int, deleted bool, err error) {
	switch {
	case err == nil:
		r.floor[key] = 2 * n
		if deleted {
			r.floor[key] |= 1
		}
	case !errors.Is(err, client.ErrNotCaughtUp) && !errors.Is(err, context.DeadlineExceeded):
		r.violation("write of %s: %v", key, err)
	}
}

func number(b []byte) int {
	n, _ := strconv.Atoi(string(b))
	return n
}

// step executes one random operation.
func (r *roamer) step(ctx context.Context) error {
	ks := r.at()
	own := r.rand.IntN(4)
	who := r.id
	key := func(kind string) string { return fmt.Sprintf("%s/%d/%d", kind, who, own) }
	write := r.rand.IntN(3) == 0
	if !write && r.rand.IntN(2) == 0 {
		who = r.rand.IntN(16)
	}
	r.count++
	n := r.count
	text := []byte(strconv.Itoa(n))
	switch kind := r.rand.IntN(10); {
	case write && kind < 4:
		_, err := ks.Put(ctx, key("r"), text, nil)
		r.wrote(key("r"), n, false, err)
		return err
	case write && kind < 6:
		_, err := ks.Delete(ctx, key("r"), nil)
		r.wrote(key("r"), n, true, err)
		return err
	case write && kind == 6:
		_, err := client.CounterOf(ks, "counter").Add(ctx, 1)
		if err == nil {
			r.adds++
			r.total++
		}
		return err
	case write && kind == 7:
		err := r.addToSet(ctx, client.SetOf(ks, fmt.Sprint("s/", who)), n)
		return err
	case write:
		_, err := client.MapOf(ks, fmt.Sprint("m/", who)).Put(ctx, fmt.Sprint(own), text)
		r.wrote(key("m"), n, false, err)
		return err
	case kind < 5:
		e, err := ks.Get(ctx, key("r"), &client.GetOptions{Siblings: true})
		if err == nil || errors.Is(err, client.ErrNotFound) {
			switch {
			case len(e.Siblings) == 0:
			case who == r.id:
				r.violation("%s has %d siblings, but only one writer", key("r"), len(e.Siblings))
			default: // legal for a while: a write may arrive before the one that it replaces
				r.mu.Lock()
				r.hadSiblings[key("r")] = true
				r.mu.Unlock()
			}
			r.saw(key("r"), number(e.Value))
			err = nil
		}
		return err
	case kind == 5:
		seen := make(map[string]bool)
		for e, err := range ks.List(ctx, fmt.Sprintf("r/%d/", who), nil) {
			if err != nil {
				return err
			}
			seen[e.Key] = true
			r.saw(e.Key, number(e.Value))
		}
		for own = range 4 {
			if !seen[key("r")] {
				r.saw(key("r"), 0)
			}
		}
		return nil
	case kind == 6:
		n, err := client.CounterOf(ks, "counter").Value(ctx)
		if err == nil && n < r.total {
			r.violation("the counter is %d after %d", n, r.total)
		}
		r.total = max(r.total, n)
		return err
	case kind == 7:
		seen := make(map[string]bool)
		for e, err := range client.SetOf(ks, fmt.Sprint("s/", who)).Elements(ctx) {
			if err != nil {
				return err
			}
			seen[e] = true
		}
		for i := range 4 {
			name := fmt.Sprintf("s/%d/%d", who, i)
			top := 0
			for e := range seen {
				if e[0] == byte('0'+i) {
					top = max(top, number([]byte(e[2:])))
				}
			}
			r.saw(name, top)
		}
		return nil
	}
	v, err := client.MapOf(ks, fmt.Sprint("m/", who)).Get(ctx, fmt.Sprint(own))
	if err == nil || errors.Is(err, client.ErrNotFound) {
		r.saw(key("m"), number(v))
		err = nil
	}
	return err
}

// addToSet adds the element "i/n" for a random slot i. The highest n counts as the
// value of the slot.
func (r *roamer) addToSet(ctx context.Context, s *client.Set, n int) error {
	i := r.rand.IntN(4)
	key := fmt.Sprintf("s/%d/%d", r.id, i)
	_, err := s.Add(ctx, fmt.Sprintf("%d/%d", i, n))
	r.wrote(key, n, false, err)
	return err
}

// run executes operations until all sessions together have reached limit. It
// occasionally sends its consistency token to another session, and follows the tokens
// that it receives.
func (r *roamer) run(ctx context.Context, limit int64, hand, take chan sessionState) {
	for r.ops.Add(1) <= limit {
		// Operations take almost no virtual time. Without pauses between bursts they
		// would all be over before the second partition.
		if r.rand.IntN(10) == 0 {
			time.Sleep(time.Duration(r.rand.IntN(600)) * time.Millisecond)
		}
		bounded, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		began := time.Now()
		err := r.step(bounded)
		took := time.Since(began)
		cancel()
		switch {
		case err == nil:
			r.mu.Lock()
			r.waits = append(r.waits, took)
			r.mu.Unlock()
		case errors.Is(err, client.ErrNotCaughtUp), errors.Is(err, context.DeadlineExceeded):
			r.behind.Add(1)
		default:
			r.violation("%v", err)
		}
		if t := r.session.Token("k"); len(t) > client.MaxTokenBytes {
			r.violation("a token of %d bytes", len(t))
		}
		if r.rand.IntN(50) == 0 {
			select {
			case hand <- sessionState{r.session.Token("k"), maps.Clone(r.floor), r.total}:
			default:
			}
		}
		select {
		case h := <-take:
			if err := r.session.Follow("k", h.token); err != nil {
				r.violation("follow: %v", err)
			}
			for k, v := range h.floor {
				r.floor[k] = max(r.floor[k], v)
			}
			r.total = max(r.total, h.total)
		default:
		}
	}
}

// A sessionState is what one session passes to another: its consistency token, and the
// observations that the token covers.
type sessionState struct {
	token client.Token
	floor map[string]int
	total int64
}

// Client sessions that move between nodes keep the four session guarantees (Terry et
// al., 1994) during partitions: no read returns an older state than an earlier read, no
// session misses its own write, and no write becomes a sibling of a write that it
// follows.
func TestRoamingSessions(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		r := &roamers{t: t, hadSiblings: make(map[string]bool)}
		cfg := node.Config{Keyspaces: []string{"k"}, Durability: node.DurabilityMemory}
		r.nodes = startNodesWith(cluster, *roamNodes, cfg)
		var names []string
		for _, n := range r.nodes {
			names = append(names, n.Name())
			mustPut(t, open(t, n, "k"), n.Name(), "", nil)
			r.handles = append(r.handles, open(t, n, "k"))
		}
		for i := range *roamStart { // leave behind incarnations that no longer write
			cfg.Name, cfg.Join = fmt.Sprintf("gone%03d", i), []string{r.nodes[0].Node.MeshAddr()}
			n := cluster.Start(cfg)
			mustPut(t, open(t, n, "k"), fmt.Sprint("old/", i), "", nil)
			nodetest.Await(t, "the write has replicated", func() bool { return value(r.handles[0], fmt.Sprint("old/", i)) == "" })
			if err := n.Node.Leave(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.AwaitConverged(t, "k", r.nodes...)

		cluster.Net.SetDelay(testnet.Route{}, *roamDelay)
		ctx, cancel := context.WithCancel(t.Context())
		var faults sync.WaitGroup
		faults.Go(func() {
			random := rand.New(rand.NewPCG(1, 2))
			for ctx.Err() == nil {
				random.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
				at := 1 + random.IntN(len(names)-1)
				cluster.Net.Partition(names[:at], names[at:])
				time.Sleep(time.Duration(100+random.IntN(400)) * time.Millisecond)
				cluster.Net.Heal()
				time.Sleep(time.Duration(300+random.IntN(1500)) * time.Millisecond)
			}
		})
		hands := make(chan sessionState, 4)
		var sessions sync.WaitGroup
		for i := range 16 {
			s := &roamer{roamers: r, id: i, rand: rand.New(rand.NewPCG(uint64(i), 3)), session: client.NewSession(), floor: make(map[string]int)}
			sessions.Go(func() { s.run(t.Context(), int64(*roamOps), hands, hands) })
		}
		sessions.Wait()
		cancel()
		faults.Wait()
		cluster.Net.Heal()
		nodetest.AwaitConverged(t, "k", r.nodes...)
		for key := range r.hadSiblings {
			if e, err := r.handles[0].Get(t.Context(), key, &client.GetOptions{Siblings: true}); len(e.Siblings) > 0 {
				t.Errorf("after convergence, %s has %d siblings, but only one writer (%v)", key, len(e.Siblings), err)
			}
		}
		slices.Sort(r.waits)
		if len(r.waits) < *roamOps/4 {
			t.Errorf("only %d of %d operations were done", len(r.waits), *roamOps)
		}
		at := func(q float64) time.Duration { return r.waits[int(q*float64(len(r.waits)-1))] }
		t.Logf("%d operations done, %d not caught up, %d keys with siblings for a while; took p50 %v, p90 %v, p99 %v", len(r.waits), r.behind.Load(), len(r.hadSiblings), at(0.5), at(0.9), at(0.99))
	})
}

// A client session reads its own writes at any node: one that has not learned of the
// keyspace yet, one without a replica, through a remote client, and after the node that
// took the write has stopped.
func TestSessionReadsOwnWritesAtAnyNode(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := startNodes(cluster, 3)
		out := startInMemory(cluster, node.Config{Name: "out", Join: []string{nodes[0].Node.MeshAddr()}, Keyspaces: []string{"none"}})
		nodetest.Await(t, "the members are known", func() bool {
			members, err := out.Node.Members(t.Context())
			return err == nil && len(members) == 4
		})
		remote := out.Client(nil)
		for i := range 10 {
			name := fmt.Sprint("fresh", i)
			s := client.NewSession()
			places := []client.Keyspace{open(t, nodes[0], name), open(t, nodes[1], name), open(t, out, name), openAt(t, remote, name), open(t, nodes[2], name)}
			for j, ks := range places {
				if j > 0 {
					if v := value(s.Keyspace(ks), "k"); v != fmt.Sprint(j-1) {
						t.Fatalf("keyspace %s, handle %d: %s", name, j, v)
					}
				}
				mustPut(t, s.Keyspace(ks), "k", fmt.Sprint(j), nil)
			}
		}
		s := client.NewSession()
		mustPut(t, s.Keyspace(open(t, nodes[2], "fresh0")), "last", "1", nil)
		nodes[2].Stop()
		if v := value(s.Keyspace(open(t, nodes[1], "fresh0")), "last"); v != "1" {
			t.Errorf("after the node is gone: %s", v)
		}
	})
}

// A session has written to a keyspace that was removed and re-created. Its reads at a
// node that only knows of the removal wait for the new keyspace.
func TestSessionIsAheadOfTheKeyspace(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := startInMemory(cluster, node.Config{Name: "a"})
		b := startInMemory(cluster, node.Config{Name: "b", Join: []string{a.Node.MeshAddr()}})
		mustPut(t, open(t, a, "ks"), "k", "former", nil)
		nodetest.Await(t, "both nodes have a replica", func() bool { return holds(t, b, "ks") })
		s := client.NewSession()
		there := s.Keyspace(open(t, b, "ks"))
		mustRemove(t, a.Node, "ks")
		nodetest.Await(t, "both nodes have removed the keyspace", func() bool { return !holds(t, b, "ks") })
		cluster.Net.Partition([]string{"a"}, []string{"b"})
		mustPut(t, s.Keyspace(open(t, a, "ks")), "k", "v", nil)
		short, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if _, err := there.Get(short, "k", nil); !errors.Is(err, client.ErrNotCaughtUp) {
			t.Errorf("Get before b learns of the new keyspace: %v", err)
		}
		for e, err := range there.List(short, "", nil) {
			if !errors.Is(err, client.ErrNotCaughtUp) {
				t.Errorf("List before b learns of the new keyspace: %v, %v", e, err)
			}
		}
		cluster.Net.Heal()
		if v := value(there, "k"); v != "v" {
			t.Errorf("afterwards: %s", v)
		}
	})
}

// A session whose keyspace was removed finds nothing, instead of waiting for its
// consistency token. That holds at the node that removed the keyspace, and at one that
// learns of its creation and its removal at the same time.
func TestSessionAfterRemoval(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := startInMemory(cluster, node.Config{Name: "a"})
		b := startInMemory(cluster, node.Config{Name: "b", Join: []string{a.Node.MeshAddr()}})
		mustPut(t, open(t, a, "first"), "k", "v", nil)
		nodetest.Await(t, "the nodes have synced", func() bool { return holds(t, b, "first") && len(b.Node.NotReady()) == 0 })
		cluster.Net.Partition([]string{"a"}, []string{"b"})
		s := client.NewSession()
		here := open(t, a, "ks")
		mustPut(t, s.Keyspace(here), "k", "v", nil)
		after := s.Token("ks")
		mustRemove(t, a.Node, "ks")
		places := make(map[string]client.Keyspace)
		for _, n := range []*nodetest.Machine{a, b} {
			c := n.Client(nil)
			places[n.Name()] = openAt(t, c, "ks")
		}
		if _, err := s.Keyspace(here).Get(t.Context(), "k", nil); !errors.Is(err, client.ErrNoKeyspace) {
			t.Errorf("Get through a handle opened before the removal: %v", err)
		}
		var reads sync.WaitGroup
		for name, ks := range places {
			reads.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				defer cancel()
				if _, err := ks.Get(ctx, "k", &client.GetOptions{After: after}); !errors.Is(err, client.ErrNotFound) {
					t.Errorf("Get at %s: %v", name, err)
				}
				if d, err := ks.Delete(ctx, "k", &client.DeleteOptions{After: after}); err != nil || d.Deleted {
					t.Errorf("Delete at %s: %v, %v", name, d, err)
				}
				for e, err := range ks.List(ctx, "", &client.ListOptions{Seen: after}) {
					t.Errorf("List at %s: %v, %v", name, e, err)
				}
			})
		}
		nodetest.Settle(100 * time.Millisecond) // the read at b is waiting for its token
		cluster.Net.Heal()
		reads.Wait()
	})
}
