package replica

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
)

// If the quorum is far away, up to maxEntriesInFlight entries overlap. Each caller gets its
// own outcome, and a canceled command counts as not applied only if it was still queued.
func TestOverlappingEntries(t *testing.T) {
	run(t, 1, func(t *testing.T, r *testCluster) {
		m := r.members[0]
		m.batcher.mu.Lock()
		m.batcher.roundTrip = group.WideArea
		m.batcher.mu.Unlock()
		m.log.shut()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var callers []*proposer
		for i := range maxEntriesInFlight - 1 {
			callers = append(callers, propose(t.Context(), m, encoded(t, put(fmt.Sprint("key", i), nil))))
			time.Sleep(entrySpacing)
		}
		sent := propose(ctx, m, encoded(t, put("sent", nil)))
		queued := propose(ctx, m, encoded(t, put("queued", nil)))
		time.Sleep(2 * entrySpacing)
		cancel()
		if <-sent.done; !errors.Is(sent.err, group.ErrUnknownOutcome) {
			t.Errorf("last entry in flight: got %v, want ErrUnknownOutcome", sent.err)
		}
		if <-queued.done; !errors.Is(queued.err, group.ErrNotApplied) {
			t.Errorf("command beyond the limit: got %v, want ErrNotApplied", queued.err)
		}

		m.log.open()
		for i, p := range callers {
			if <-p.done; p.err != nil || p.outcome.index != uint64(i+1) {
				t.Errorf("command %d: got index %d, %v", i, p.outcome.index, p.err)
			}
		}
		mustDo(t, m, put("last", nil))
		if v := m.View(); v.Get("sent") == nil || v.Get("queued") != nil {
			t.Errorf("got sent %v and queued %v, want only the first", v.Get("sent"), v.Get("queued"))
		}
	})
}

// A rejected entry finishes at once. That must not count as the latency of a commit, from
// which the batcher derives the linger time and the spacing of entries.
func TestRejectedEntryKeepsBaseline(t *testing.T) {
	run(t, 3, func(t *testing.T, r *testCluster) {
		const baseline = 50 * time.Millisecond
		b := r.followers(r.leader())[0].batcher
		b.mu.Lock()
		b.linger.baseline = baseline
		b.mu.Unlock()
		if _, err := b.propose(t.Context(), target{}, encoded(t, put("key", nil))); !errors.Is(err, group.ErrNotLeader) {
			t.Fatalf("got %v, want ErrNotLeader", err)
		}
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.linger.baseline != baseline {
			t.Errorf("got baseline %v, want %v", b.linger.baseline, baseline)
		}
	})
}
