package swim

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

func TestQueueKeepsRefutation(t *testing.T) {
	withTrio(t, func(t *testing.T, _ *testnet.Network, a, b, c testNode) {
		deliver := func(kind byte, message any) {
			b.inject(encode(kind, message))
			synctest.Wait()
		}
		// The loss does not occur every time, so the sequence is played several times.
		for round := range uint32(8) {
			time.Sleep(10 * time.Second) // until b's queue is empty
			// The second refutation replaces the first, which would empty the queue and restart its IDs.
			accused := b.floor + 100*round + 20
			deliver(suspectType, accusation{Incarnation: accused - 10, Node: "b", From: "a"})
			deliver(suspectType, accusation{Incarnation: accused, Node: "b", From: "a"})
			// The second of these updates would have the same ID and size as that refutation.
			for _, other := range []testNode{a, c} {
				updates := sentMessages[alive](t, other, aliveType)
				update := updates[slices.IndexFunc(updates, func(m alive) bool { return m.Node == other.cfg.Name })]
				update.Incarnation = other.floor + 100*round + 10
				deliver(aliveType, update)
			}
			time.Sleep(2 * time.Second)
			refutes := func(m alive) bool { return m.Node == "b" && m.Incarnation > accused }
			if !slices.ContainsFunc(sentMessages[alive](t, b, aliveType), refutes) {
				t.Errorf("round %d: b has not refuted the suspicion", round)
			}
		}
	})
}
