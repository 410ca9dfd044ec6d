package bulk

import (
	"cmp"
	"context"

	"github.com/meshkv/meshkv/internal/backup/repair"
)

// maxBatchesInFlight is how many batches a queue writes concurrently. Concurrency helps because a busy
// node can process further batches (two per member) before it acknowledges the first.
const maxBatchesInFlight = 8

// A queue executes the writes of a [Merger] in batches, several at a time. Each key is in one batch,
// so their order does not matter. Only the goroutine of the Merger calls its methods.
type queue struct {
	ctx      context.Context
	merger   *Merger
	store    repair.Store
	batch    repair.Batch
	counters *counters       // nil if plain updates suffice
	running  []*runningBatch // oldest first
	err      error           // of the first batch that has failed
}

type runningBatch struct {
	writes []*repair.Write
	done   chan error
}

func newQueue(ctx context.Context, m *Merger) *queue {
	q := &queue{ctx: ctx, merger: m, store: &updates{merger: m}}
	if m.Strong != nil {
		q.store = strongStore{m.Target}
	} else if !m.Absent || m.Combine != nil {
		q.counters = &counters{merger: m, plain: q.store}
	}
	return q
}

// add queues w. It returns the error of the first batch that has failed.
func (q *queue) add(w *repair.Write) error {
	if q.counters != nil && q.counters.takes(w) {
		if q.counters.batch.Add(w) {
			q.writeCounters()
		}
	} else if q.batch.Add(w) {
		q.start(q.batch.Take())
	}
	return q.err
}

// writeNow executes w at once, and does not count it.
func (q *queue) writeNow(w *repair.Write) error {
	store := q.store
	if q.counters != nil && q.counters.takes(w) {
		q.writeCounters() // the keys must ascend
		store = q.counters
	}
	if q.err != nil {
		return q.err
	}
	return repair.Apply(q.ctx, store, []*repair.Write{w}, q.merger.replan)
}

// writeCounters executes the queued counters. Their batches must not overtake each other.
func (q *queue) writeCounters() {
	writes := q.counters.batch.Take()
	err := repair.Apply(q.ctx, q.counters, writes, q.merger.replan)
	q.finish(writes, err)
}

func (q *queue) start(writes []*repair.Write) {
	if len(q.running) == maxBatchesInFlight {
		q.finishOldest()
	}
	if q.err != nil {
		return
	}
	b := &runningBatch{writes: writes, done: make(chan error, 1)}
	q.running = append(q.running, b)
	go func() { b.done <- repair.Apply(q.ctx, q.store, writes, q.merger.replan) }()
}

func (q *queue) finishOldest() {
	b := q.running[0]
	q.running = q.running[1:]
	q.finish(b.writes, <-b.done)
}

func (q *queue) finish(writes []*repair.Write, err error) {
	q.err = cmp.Or(q.err, err)
	for _, w := range writes {
		if !w.Pending() {
			q.merger.count(w)
		}
	}
}

// close writes the last batch unless cause is an error, and waits for all batches. It returns the
// first error.
func (q *queue) close(cause error) error {
	if writes := q.batch.Take(); cause == nil && len(writes) > 0 {
		q.start(writes)
	}
	if cause == nil && q.err == nil && q.counters != nil {
		q.writeCounters()
	}
	for len(q.running) > 0 {
		q.finishOldest()
	}
	return cmp.Or(cause, q.err)
}
