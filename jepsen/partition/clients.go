//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/jepsen/history"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/workload"
)

// Names of the operations in the history. Lists return a map from keys to values.
const (
	seedOp       = "seed" // a put before the fault; In is the value
	putOp        = "put"  // In is the value
	deleteOp     = "delete"
	getOp        = "get"
	faultListOp  = "list during fault" // all keys, after the last write and before healing
	finalListOp  = "final list"        // all keys, after recovery
	heartbeatsOp = "heartbeats"        // a list of the heartbeat keys that differs from the node's previous one
	stallOp      = "stall"             // a node did not receive a write from its own side in time
	memberOp     = "member"            // a node saw a live member change to the status in Key
)

const (
	harness = -1 // client ID of the operations that no workload client performs

	opTimeout   = 5 * time.Second
	listTimeout = 50 * time.Second // a long run on a busy machine has many keys

	heartbeatPrefix   = "heartbeat/"
	heartbeatInterval = 100 * time.Millisecond
	pollInterval      = 25 * time.Millisecond // the resolution of lag measurements
)

// seedValue returns the value of a seed key before the fault.
func (t *test) seedValue(key string) string { return fmt.Sprintf("%s before %x", key, t.seed) }

// seedKeys writes the initial keys, spread over all nodes, and waits until every node has them all.
func (t *test) seedKeys(ctx context.Context) ([]string, error) {
	keys := make([]string, int(min(max(t.duration.Seconds()*30, 200), 3000)))
	for i := range keys {
		keys[i] = fmt.Sprintf("seed/%d", i)
	}
	errs := make([]error, len(t.cluster.Nodes))
	t.eachNode(ctx, func(ctx context.Context, n *lab.Node) {
		i := slices.Index(t.cluster.Nodes, n)
		for j := i; j < len(keys) && errs[i] == nil; j += len(t.cluster.Nodes) {
			errs[i] = t.write(ctx, history.Op{Client: harness, Name: seedOp, Key: keys[j]}, n, t.seedValue(keys[j]))
		}
	})
	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("write the seed keys: %w", err)
	}
	if err := t.cluster.AwaitSynced(ctx, keyspaceName, 30*time.Second); err != nil {
		return nil, err
	}
	return keys, t.cluster.Await(ctx, t.cluster.Nodes, 30*time.Second, "receive every seed key", func(n *lab.Node) (bool, error) {
		values, err := t.list(ctx, n, "")
		return len(values) == len(keys), err
	})
}

// runClients runs all clients of the eventual keyspace until ctx is done. Each side
// distributes a random three quarters of the seed keys among its clients, so that some keys
// are modified on only one side.
func (t *test) runClients(ctx context.Context, keys []string) {
	var wg sync.WaitGroup
	defer wg.Wait()
	nextID := t.nodes // lower IDs belong to the strong workload
	start := func(client func(id int)) {
		id := nextID
		nextID++
		wg.Go(func() { client(id) })
	}
	for i, side := range t.sides {
		chosen := slices.Clone(keys)
		t.site.Rand(-2-i).Shuffle(len(chosen), func(a, b int) { chosen[a], chosen[b] = chosen[b], chosen[a] })
		chosen = chosen[:len(chosen)*3/4]
		clients := t.clients * len(side)
		for c := range clients {
			own := chosen[c*len(chosen)/clients : (c+1)*len(chosen)/clients]
			start(func(id int) { t.runChains(ctx, id, side, own) })
		}
		for _, n := range side {
			start(func(id int) { t.probe(ctx, id, n) })
			if t.scenario != partition {
				start(func(id int) { t.sendHeartbeats(ctx, id, n) })
			}
		}
	}
}

// runChains runs one causal chain after another until ctx is done, on new keys and on the
// given seed keys, which no other client of the side uses.
func (t *test) runChains(ctx context.Context, id int, side []*lab.Node, keys []string) {
	rng := t.site.Rand(id)
	for fresh := 0; ctx.Err() == nil; {
		if len(keys) > 0 && rng.IntN(3) > 0 {
			t.chain(ctx, id, side, keys[0], t.seedValue(keys[0]), rng)
			keys = keys[1:]
		} else {
			t.chain(ctx, id, side, fmt.Sprintf("fresh/%d/%d", id, fresh), "", rng)
			fresh++
		}
	}
}

// chain performs one to four writes on a key, whose current value is value, at random nodes
// of one side. Before each write it waits until the node has the previous one, so the writes
// form a causal chain.
func (t *test) chain(ctx context.Context, id int, side []*lab.Node, key, value string, rng *rand.Rand) {
	var previous *lab.Node
	for i := range 1 + rng.IntN(4) {
		n := side[rng.IntN(len(side))]
		if previous != nil && n != previous && !t.awaitValue(ctx, id, n, key, value) {
			return
		}
		previous = n
		o := history.Op{Client: id, Name: deleteOp, Key: key}
		if value == "" || rng.IntN(2) == 0 {
			o.Name, value = putOp, fmt.Sprintf("%s at %s %d %08x", key, n.Name, i, rng.Uint32())
		} else {
			value = ""
		}
		if t.write(ctx, o, n, value) != nil {
			return // a later write might not follow this one causally
		}
		if wait.Sleep(ctx, t.pace*2/5+time.Duration(rng.Int64N(int64(t.pace*4/5)))) != nil {
			return
		}
	}
}

// awaitValue waits until n returns want for key, where "" means absent. It records a stall
// and returns false if that takes longer than the scenario's lag limit.
func (t *test) awaitValue(ctx context.Context, id int, n *lab.Node, key, want string) bool {
	limit := t.relaxed(t.scenario.lagLimit)
	for begin := time.Now(); ; wait.Sleep(ctx, 5*time.Millisecond) {
		got, err := t.get(ctx, id, n, key, "")
		switch {
		case err == nil && got == want:
			return true
		case ctx.Err() != nil:
			return false
		case time.Since(begin) > limit:
			err = fmt.Errorf("%s returns %q for %s after %v, although a node of its side acknowledged %q (last error: %v)", n.Name, got, key, limit, want, err)
			t.site.History.Do(history.Op{Client: id, Node: n.Name, Name: stallOp, Key: key}, nil, func() (any, history.Outcome, error) { return nil, history.Failed, err })
			return false
		}
	}
}

// probe writes to one node and reads the value back at a steady rate, so that even a brief
// outage appears in the history.
func (t *test) probe(ctx context.Context, id int, n *lab.Node) {
	key := func(i int) string { return fmt.Sprintf("probe/%s/%d", n.Name, i) }
	repeat(ctx, t.pace, func(i int) {
		value := fmt.Sprintf("probe %d", i)
		if t.write(ctx, history.Op{Client: id, Name: putOp, Key: key(i)}, n, value) == nil {
			t.get(ctx, id, n, key(i), value)
		}
		if i%3 == 2 {
			t.write(ctx, history.Op{Client: id, Name: deleteOp, Key: key(i - 1)}, n, "")
		}
	})
}

// sendHeartbeats writes 0, 1, 2 and so on to the node's heartbeat key, for checkLag.
func (t *test) sendHeartbeats(ctx context.Context, id int, n *lab.Node) {
	repeat(ctx, heartbeatInterval, func(i int) {
		t.write(ctx, history.Op{Client: id, Name: putOp, Key: heartbeatPrefix + n.Name}, n, strconv.Itoa(i))
	})
}

// monitorHeartbeats polls the heartbeat keys at n and records each change. A failed poll
// only increases the measured lag; the probe checks availability.
func (t *test) monitorHeartbeats(ctx context.Context, n *lab.Node) {
	var last map[string]string
	repeat(ctx, pollInterval, func(int) {
		if values, err := t.list(ctx, n, heartbeatPrefix); err == nil && !maps.Equal(values, last) {
			t.observe(history.Op{Node: n.Name, Name: heartbeatsOp}, values)
			last = values
		}
	})
}

// monitorMembers records each time that n stops considering a member alive.
func (t *test) monitorMembers(ctx context.Context, n *lab.Node) {
	var last map[string]string
	repeat(ctx, heartbeatInterval, func(int) {
		members, err := n.Members(ctx)
		if err != nil {
			return
		}
		for name, status := range members {
			if last[name] == "alive" && status != "alive" {
				t.observe(history.Op{Node: n.Name, Name: memberOp, Key: status}, name)
			}
		}
		last = members
	})
}

// observe records an instantaneous observation of the harness.
func (t *test) observe(o history.Op, out any) {
	o.Client = harness
	t.site.History.Do(o, nil, func() (any, history.Outcome, error) { return out, history.OK, nil })
}

// write performs and records a put or, if value is empty, a delete. Canceling ctx does not
// interrupt it, so the end of the workload leaves no indeterminate writes.
func (t *test) write(ctx context.Context, o history.Op, n *lab.Node, value string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), opTimeout)
	defer cancel()
	err := errNoKeyspace
	t.site.RecordWrite(ctx, o, n, value, func(ks client.Keyspace) (any, error) {
		if value == "" {
			_, err = ks.Delete(ctx, o.Key, nil)
		} else {
			_, err = ks.Put(ctx, o.Key, []byte(value), nil)
		}
		return nil, err
	})
	return err
}

// errNoKeyspace is returned by an operation that failed before it was sent. The history has the cause.
var errNoKeyspace = errors.New("cannot open the keyspace at the node")

// get performs and records a read, and returns "" for an absent key. If justWritten is not
// empty, the read fails unless it returns that value. Like write, it ignores cancellation.
func (t *test) get(ctx context.Context, id int, n *lab.Node, key, justWritten string) (value string, err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), opTimeout)
	defer cancel()
	err = errNoKeyspace
	t.site.RecordRead(ctx, history.Op{Client: id, Name: getOp, Key: key}, n, nil, func(ks client.Keyspace) (any, error) {
		var e client.Entry
		if e, err = ks.Get(ctx, key, nil); errors.Is(err, client.ErrNotFound) {
			err = nil
		}
		value = string(e.Value)
		if err == nil && justWritten != "" && value != justWritten {
			err = fmt.Errorf("read %q after writing %q at the same node", value, justWritten)
		}
		return value, err
	})
	return value, err
}

// listAll records a list of all keys at every node, as an operation with the given name.
func (t *test) listAll(ctx context.Context, name string) {
	t.eachNode(ctx, func(ctx context.Context, n *lab.Node) {
		t.site.RecordRead(ctx, history.Op{Client: harness, Name: name}, n, nil, func(client.Keyspace) (any, error) { return t.list(ctx, n, "") })
	})
}

// list returns the keys under prefix at n with their values, without recording the read.
func (t *test) list(ctx context.Context, n *lab.Node, prefix string) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	ks, err := t.site.At(ctx, n)
	if err != nil {
		return nil, err
	}
	values := map[string]string{}
	for e, err := range ks.List(ctx, prefix, nil) {
		if err != nil {
			return nil, err
		}
		if _, duplicate := values[e.Key]; duplicate {
			return nil, fmt.Errorf("key %q is listed twice", e.Key)
		}
		values[e.Key] = string(e.Value)
	}
	return values, nil
}

// repeat calls f with 0, 1, 2 and so on, once per interval, until ctx is done.
func repeat(ctx context.Context, interval time.Duration, f func(i int)) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for i := 0; ; i++ {
		f(i)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// eachNode calls f concurrently for every node, and waits for all calls to return.
func (t *test) eachNode(ctx context.Context, f func(context.Context, *lab.Node)) {
	t.site.EachNode(ctx, func(ctx context.Context, n workload.Node) { f(ctx, n.(*lab.Node)) })
}
