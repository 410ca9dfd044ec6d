package node

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node/internal/replicas"
)

// startWithStaleReplica starts two nodes that replicate the causally ordered keyspace
// "ks", followed by one node for each of others. It writes the key "post", and then
// disconnects the second node's replica, which it also returns.
func startWithStaleReplica(t *testing.T, network *testnet.Network, others ...Config) (nodes []*Node, second *replicas.Replica) {
	t.Helper()
	nodes = startedAll(t, network, append([]Config{{HTTP: "off"}, {HTTP: "off"}}, others...)...)
	causal := client.OrderCausal
	if _, err := nodes[0].ChangeSettings(t.Context(), "ks", client.SettingsChange{Order: &causal}); err != nil {
		t.Fatal(err)
	}
	putAt(t, nodes[0], "post")
	await(t, "the second node has a synced replica", func() bool {
		second = nodes[1].replicas.Get("ks")
		return second != nil && second.Serves() && reads(t.Context(), nodes[1], "post") == nil
	})
	putAt(t, nodes[1], "own") // makes the reads that it forwards later depend on a local write
	await(t, "the first node has the write", func() bool { return reads(t.Context(), nodes[0], "own") == nil })
	for _, p := range nodes[1].links.All() {
		second.Keyspace.LinkDown(time.Now(), p.ID)
	}
	return nodes, second
}

func putAt(t *testing.T, n *Node, key string) {
	t.Helper()
	if _, err := open(t, n, "ks").Put(t.Context(), key, nil, nil); err != nil {
		t.Fatal(err)
	}
}

func reads(ctx context.Context, n *Node, key string) error {
	ks, err := n.Keyspace(ctx, "ks")
	if err == nil {
		_, err = ks.Get(ctx, key, nil)
	}
	return err
}

func lists(t *testing.T, n *Node, key string) bool {
	t.Helper()
	ks := open(t, n, "ks")
	for e, err := range ks.List(t.Context(), "", nil) {
		if err == nil && e.Key == key {
			return true
		}
	}
	return false
}

// A joining node serves reads of a causally ordered keyspace from another replica. Once
// its own replica serves, reads and writes wait until that replica has caught up with
// those reads.
func TestLocalReplicaWaitsForWatermark(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		nodes, h := startWithStaleReplica(t, network)
		h.SetServesForTest(false) // simulate the initial sync
		putAt(t, nodes[0], "reply")
		await(t, "the reply is read from the other replica", func() bool { return reads(t.Context(), nodes[1], "reply") == nil })
		h.SetServesForTest(true) // as if it had synced with a peer that also lacks the reply
		short, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if err := reads(short, nodes[1], "reply"); !errors.Is(err, client.ErrNotCaughtUp) {
			t.Errorf("read behind the watermark: got %v, want ErrNotCaughtUp", err)
		}
		if _, err := nodes[1].router.Call(op.NonBlocking, &client.Call{Op: client.OpGet, Keyspace: "ks", Key: "reply"}); err != op.ErrWouldBlock {
			t.Error("a non-blocking Get ignored the watermark")
		}
		ks := open(t, nodes[1], "ks")
		if _, err := ks.Put(short, "another reply", nil, nil); !errors.Is(err, client.ErrNotCaughtUp) {
			t.Errorf("write behind the watermark: got %v, want ErrNotCaughtUp", err)
		}
		for _, p := range nodes[1].links.All() {
			h.Keyspace.LinkUp(time.Now(), p.ID, gossip.RoleDirect)
		}
		await(t, "the reply is there", func() bool { return reads(t.Context(), nodes[1], "reply") == nil })
		if h.BehindWatermark.Load() {
			t.Error("the watermark was not cleared")
		}
	})
}

// A forwarding node skips a replica that is behind its read watermark.
func TestForwardedReadSkipsStaleReplica(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		nodes, _ := startWithStaleReplica(t, network, Config{HTTP: "off", Keyspaces: []string{"none"}})
		out := nodes[2]
		await(t, "the node knows that the keyspace is causal", func() bool { return out.replicas.IsCausal("ks") })
		putAt(t, nodes[0], "reply")
		out.forward.Prefer("ks", "n0")
		await(t, "the reply is read", func() bool { return reads(t.Context(), out, "reply") == nil })
		await(t, "the reply is read although the stale replica is tried first", func() bool {
			out.forward.Prefer("ks", "n0")
			if reads(t.Context(), out, "reply") != nil {
				return false
			}
			out.forward.Prefer("ks", "n1")
			return out.forward.Candidates("ks")[0] == "n1" && reads(t.Context(), out, "reply") == nil && lists(t, out, "reply")
		})
	})
}

// A write times out on the watermark while the node joins. After the join, reads wait
// for the watermark again, but they share one timeout, so even callers with short
// deadlines are eventually served.
func TestWatermarkTimeout(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		nodes, h := startWithStaleReplica(t, network)
		h.SetServesForTest(false)
		putAt(t, nodes[0], "reply")
		await(t, "the reply is read from the other replica", func() bool { return reads(t.Context(), nodes[1], "reply") == nil })
		putAt(t, nodes[1], "another reply")
		h.SetServesForTest(true)
		soon := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			return reads(ctx, nodes[1], "post")
		}
		if err := soon(); !errors.Is(err, client.ErrNotCaughtUp) {
			t.Errorf("read after the join: got %v, want ErrNotCaughtUp", err)
		}
		await(t, "callers with short deadlines are served", func() bool { return soon() == nil })
	})
}

// A forwarded read that fails does not overwrite the caller's consistency token.
func TestFailedReadKeepsTheToken(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		nodes, _ := startWithStaleReplica(t, network, Config{HTTP: "off", Keyspaces: []string{"none"}})
		await(t, "the node knows that the keyspace is causal", func() bool { return nodes[2].replicas.IsCausal("ks") })
		ks := open(t, nodes[2], "ks")
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		token := client.Token("kept")
		if _, err := ks.Get(ended, "post", &client.GetOptions{Token: &token}); err == nil || token != "kept" {
			t.Errorf("%v, and the token is %q", err, token)
		}
	})
}
