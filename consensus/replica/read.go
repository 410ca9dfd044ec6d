package replica

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// maxQueuedReads is the number of reads that can queue for the next round. Further
	// reads block until there is space.
	maxQueuedReads = 4096
	// roundsInFlight limits the number of concurrent read rounds. Rounds start roundStagger
	// apart, so the limit delays no read unless a round takes more than 320 ms.
	roundsInFlight = 32
	// roundStagger is how long a round may run before the next one starts concurrently.
	// Until then, the next round collects reads. A round that takes longer is probably
	// limited by network latency.
	roundStagger = 10 * time.Millisecond
)

// Read returns a linearizable view: it includes everything that was committed before
// the call. Concurrent reads share a round, which asks the leader for a read index and
// waits until this replica has applied it. The error matches ErrNoLeader or
// group.ErrClosed, or comes from ctx. It is always safe to retry.
func (r *Replica) Read(ctx context.Context) (*machine.View, error) {
	res, err := r.read(ctx)
	return res.view, err
}

// ReadNow is like Read, but also returns the keyspace's time, from which the remaining TTLs
// count. If local is set, it returns the local state, which may be stale, and an estimate of
// the time.
func (r *Replica) ReadNow(ctx context.Context, local bool) (view *machine.View, now machine.Time, err error) {
	var res reading
	if local {
		var replayed *state
		replayed, err = r.replayedState(ctx)
		res = cmp.Or(replayed, r.state).readLocal()
	} else {
		res, err = r.read(ctx)
	}
	if err != nil {
		return nil, now, err
	}
	wall := machine.Time{Clock: r.cfg.now().UnixMilli()} // for a keyspace that has no clock yet, and so no TTLs
	return res.view, cmp.Or(res.now, res.view.Time(), wall), nil
}

// A reading is a view, and the keyspace's time when it was current.
type reading struct {
	view *machine.View
	now  machine.Time
}

// readLocal returns the local state, and extrapolates the time from the last stamp.
func (s *state) readLocal() reading {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.machine.Time()
	if now != (machine.Time{}) {
		now.Clock += time.Since(s.stampedAt).Milliseconds()
	}
	return reading{s.machine.View(), now}
}

func (r *Replica) read(ctx context.Context) (reading, error) {
	if err := r.reachFloor(ctx); err != nil {
		return reading{}, err
	}
	if r.reads.tryAcquireIdle() {
		return r.reads.readInline(ctx)
	}
	rd := &readRequest{done: make(chan struct{})}
	select {
	case r.reads.queue <- rd:
	case <-ctx.Done():
		return reading{}, fmt.Errorf("%w: %w", ErrNoLeader, context.Cause(ctx))
	case <-r.ctx.Done():
		return reading{}, group.ErrClosed
	}
	select {
	case <-rd.done:
		return rd.reading, rd.err
	case <-ctx.Done():
		return reading{}, fmt.Errorf("%w: %w", ErrNoLeader, context.Cause(ctx))
	case <-r.ctx.Done():
		return reading{}, group.ErrClosed
	}
}

// A readRequest is a Read call that waits for a round. reading and err are valid once
// done is closed.
type readRequest struct {
	reading reading
	err     error
	done    chan struct{}
}

// A reader batches linearizable reads into rounds. Each round fetches one read index
// from the leader, and serves all reads that were waiting when the round started. A
// later read must wait for the next round, because this round's index may be stale for
// it.
//
// The leader batches its leadership checks too, but this batching also saves RPCs to
// the leader. Without it, a read costs 1.7 times as much CPU with 64 clients, and twice
// as much with 256 (go -C bench run ./strong -systems meshkv -only reads).
type reader struct {
	r     *Replica
	queue chan *readRequest
	slots chan struct{} // semaphore with one element per round in flight
	ended chan struct{} // capacity 1; signaled when a round ends

	created time.Time
	started atomic.Int64 // when the latest round started, as a Duration since created
}

func newReader(r *Replica) *reader {
	return &reader{
		r: r, queue: make(chan *readRequest, maxQueuedReads),
		slots: make(chan struct{}, roundsInFlight), ended: make(chan struct{}, 1), created: time.Now(),
	}
}

// releaseSlot ends a round and wakes the reader.
func (rd *reader) releaseSlot() {
	<-rd.slots
	wait.Notify(rd.ended)
}

// tryAcquireIdle acquires a slot if no read is queued and no round is in flight.
func (rd *reader) tryAcquireIdle() bool {
	if len(rd.queue) > 0 || len(rd.slots) > 0 {
		return false
	}
	select {
	case rd.slots <- struct{}{}:
		rd.started.Store(int64(time.Since(rd.created)))
		return true
	default:
		return false
	}
}

// readInline runs a round for a single read on the caller's goroutine, which is faster
// than passing it to the reader. The caller must have acquired a slot.
func (rd *reader) readInline(ctx context.Context) (reading, error) {
	defer rd.releaseSlot()
	both, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(rd.r.ctx, cancel)()
	res, err := rd.round(both)
	switch {
	case err == nil:
		return res, nil
	case rd.r.ctx.Err() != nil:
		return reading{}, group.ErrClosed
	case ctx.Err() != nil:
		return reading{}, fmt.Errorf("%w: %w", ErrNoLeader, context.Cause(ctx))
	}
	return reading{}, err
}

func (rd *reader) run() {
	for {
		var batch []*readRequest
		select {
		case <-rd.r.ctx.Done():
			// The replica is closed. The waiting reads see that too, so they need no
			// answer.
			return
		case first := <-rd.queue:
			batch = append(batch, first)
		}
		if !rd.acquireSlot() {
			return
		}
		for len(batch) < maxQueuedReads && len(rd.queue) > 0 {
			batch = append(batch, <-rd.queue)
		}
		rd.r.work.Go(func() {
			res, err := rd.round(rd.r.ctx)
			rd.releaseSlot()
			for _, b := range batch {
				b.reading, b.err = res, err
				close(b.done)
			}
		})
	}
}

// acquireSlot waits until no round is in flight or the latest has run for roundStagger,
// and then acquires a slot. It returns false if the replica is closed.
func (rd *reader) acquireSlot() bool {
	if len(rd.slots) > 0 {
		timer := time.NewTimer(time.Duration(rd.started.Load()) + roundStagger - time.Since(rd.created))
		defer timer.Stop()
		for late := false; len(rd.slots) > 0 && !late; {
			select {
			case <-rd.r.ctx.Done():
				return false
			case <-rd.ended:
			case <-timer.C:
				late = true
			}
		}
	}
	select {
	case <-rd.r.ctx.Done():
		return false
	case rd.slots <- struct{}{}:
		rd.started.Store(int64(time.Since(rd.created)))
		return true
	}
}

// roundTimeout limits one round. Callers have their own deadlines, which are usually
// shorter.
const roundTimeout = 10 * time.Second

func (rd *reader) round(ctx context.Context) (reading, error) {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	var point readPoint
	err := rd.r.atLeader(ctx, func(ctx context.Context, leader string) (err error) {
		point, err = rd.r.indexAt(ctx, leader)
		return err
	})
	if err != nil {
		return reading{}, err
	}
	view, err := rd.r.ViewAt(ctx, point.index)
	return reading{view, point.now}, err
}

// A readPoint is the leader's answer to a linearizable read.
type readPoint struct {
	index uint64       // the command that the read must wait for
	now   machine.Time // zero if the keyspace has no clock
}

// encode returns the response to CallReadIndex.
func (p readPoint) encode() []byte {
	b := binary.LittleEndian.AppendUint64(make([]byte, 0, 24), p.index)
	if p.now == (machine.Time{}) {
		return b
	}
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, uint64(p.now.Clock)), uint64(p.now.Offset))
}

func decodeReadPoint(b []byte) (p readPoint, err error) {
	if len(b) != 8 && len(b) != 24 {
		return p, fmt.Errorf("%w: malformed response of %d bytes", ErrUnknownCall, len(b))
	}
	if p.index = binary.LittleEndian.Uint64(b); len(b) == 24 {
		p.now = machine.Time{Clock: int64(binary.LittleEndian.Uint64(b[8:])), Offset: int64(binary.LittleEndian.Uint64(b[16:]))}
	}
	return p, nil
}

// indexAt asks the leader for the index that a linearizable read must wait for.
func (r *Replica) indexAt(ctx context.Context, leader string) (readPoint, error) {
	if leader == "" {
		return r.readIndex(ctx, "", 0)
	}
	// The term must be sampled after this round's reads have started; see
	// group.Group.ReadIndexFor.
	body := binary.LittleEndian.AppendUint64(nil, r.group.Term())
	reply, err := r.call(ctx, leader, CallReadIndex, append(body, r.cfg.Group.ID...))
	if err != nil {
		return readPoint{}, err
	}
	return decodeReadPoint(reply)
}

// readIndex confirms that this replica is the leader, waits until all committed entries
// are applied and all expired keys are deleted, and returns the index of the last command.
// The arguments voter and term are the ID and the term of the follower that asks. For a local read, the ID is empty.
func (r *Replica) readIndex(ctx context.Context, voter string, term uint64) (readPoint, error) {
	entry, err := r.group.ReadIndexFor(ctx, voter, term)
	if err != nil {
		return readPoint{}, err
	}
	now, due, err := r.readTime()
	if due {
		if err = r.expireBeforeRead(ctx, now); err == nil && voter != "" {
			entry, err = r.group.ReadIndexFor(ctx, voter, term) // the follower must learn that the deletions are committed
		}
	}
	if err != nil {
		return readPoint{}, err
	}
	index, err := r.indexFor(voter, entry)
	return readPoint{index, now}, err
}

// indexFor returns the index that a read on the given voter must wait for. That index
// counts commands, of which one Raft log entry can hold many. The argument entry is the
// Raft log index up to which this replica has applied the log. indexFor also sends the
// commit index to that voter.
func (r *Replica) indexFor(voter string, entry uint64) (uint64, error) {
	if err := r.state.err(); err != nil { // Raft keeps running after the state machine has halted
		return 0, err
	}
	index := r.state.index()
	r.group.NotifyCommit(voter, entry) // takes a Raft log index, not a command index
	return index, nil
}
