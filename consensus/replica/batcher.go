package replica

import (
	"context"
	"encoding/binary"
	"fmt"
	"sync"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/base/failpoint"
)

const (
	// batchBytes limits the total size of the commands in one log entry. A larger
	// command gets an entry of its own.
	batchBytes = 256 << 10
	// queuedBytes limits the total size of the commands that wait in a batcher's queue.
	queuedBytes = 32 << 20
	// largeBytes is the size from which a command goes through the separate batcher for
	// large commands.
	largeBytes = 64 << 10
	// entrySpacing is the least time between two entries that are in flight together, and
	// maxEntriesInFlight limits their number.
	entrySpacing       = 10 * time.Millisecond
	maxEntriesInFlight = 32
)

// A batcher implements group commit: it proposes the commands of many callers as one
// log entry. One entry is in flight at a time, and commands that arrive meanwhile are
// queued for the next. An entry costs much more than a command, on the leader, on the
// network and on every disk. Keyspaces that share a log also share entries.
//
// If the quorum is far away (see group.WideArea), waiting for the previous entry would
// double the latency of a write. The batcher then proposes entries at a fixed interval
// instead, without waiting for their outcomes.
//
// Large commands go through a second batcher with its own queue and lingerPolicy. A
// small command may therefore wait for one large entry in the log, but not for the
// large commands queued behind it, and slow large entries do not make small batches
// linger.
type batcher struct {
	group *group.Group
	pack  func([]*proposal) []byte // encodes a batch as an entry; may reorder the slice
	large *batcher                 // the batcher for large commands; nil in that batcher itself

	mu          sync.Mutex // protects the fields below
	queue       []*proposal
	bytes       int
	inFlight    int           // entries that have been proposed and have no outcome yet
	launched    time.Time     // when the last entry was proposed
	roundTrip   time.Duration // the group's QuorumRoundTrip when the last entry finished
	linger      lingerPolicy
	lingerTimer *time.Timer    // fires when the queued batch has lingered long enough; nil if not lingering
	work        sync.WaitGroup // goroutines that propose entries
	closed      bool
}

func newBatcher(g *group.Group, pack func([]*proposal) []byte) *batcher {
	return &batcher{group: g, pack: pack, large: &batcher{group: g, pack: pack}}
}

// A proposal is a command that was submitted to a batcher. Its result is set once, before
// done is closed.
type proposal struct {
	to      target
	cmd     []byte
	by      author.Author
	done    chan struct{}
	outcome *outcome // nil if err is set
	err     error
}

// pack encodes a batch as an entry for a log with a single keyspace.
func pack(batch []*proposal) []byte { return appendCommands(make([]byte, 0, packedSize(batch)), batch) }

func appendCommands(entry []byte, batch []*proposal) []byte {
	for _, p := range batch {
		entry = appendCommand(entry, p.cmd)
	}
	return entry
}

// packedSize returns the number of bytes that appendCommands appends.
func packedSize(batch []*proposal) (size int) {
	var length [binary.MaxVarintLen64]byte
	for _, p := range batch {
		size += binary.PutUvarint(length[:], uint64(len(p.cmd))) + len(p.cmd)
	}
	return size
}

// propose queues a command and waits for its outcome. It returns the same errors as
// group.Group.Propose.
func (b *batcher) propose(ctx context.Context, to target, cmd []byte) (outcome, error) {
	if b.large != nil && len(cmd) >= largeBytes {
		return b.large.propose(ctx, to, cmd)
	}
	p := &proposal{to: to, cmd: cmd, by: author.Of(ctx)}
	b.enqueue(p)
	return b.await(ctx, p)
}

// enqueue queues commands together, so that they can share an entry. The caller must await each.
func (b *batcher) enqueue(proposals ...*proposal) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, p := range proposals {
		switch p.done = make(chan struct{}); {
		case b.closed:
			p.reject(group.ErrClosed)
		case b.bytes > 0 && b.bytes+len(p.cmd) > queuedBytes:
			p.reject(group.ErrOverloaded)
		default:
			b.queue = append(b.queue, p)
			b.bytes += len(p.cmd)
		}
	}
	b.launch(false)
}

// reject fails a proposal that is in no queue and no entry.
func (p *proposal) reject(cause error) {
	p.err = fmt.Errorf("%w: %w", group.ErrNotApplied, cause)
	close(p.done)
}

// await waits for the outcome of a proposal that was passed to enqueue.
func (b *batcher) await(ctx context.Context, p *proposal) (outcome, error) {
	select {
	case <-p.done:
		if p.err != nil {
			return outcome{}, p.err
		}
		return *p.outcome, p.outcome.rejected
	case <-ctx.Done():
	}
	if b.withdraw(p) {
		return outcome{}, fmt.Errorf("%w: %w", group.ErrNotApplied, context.Cause(ctx))
	}
	return outcome{}, fmt.Errorf("%w: %w", group.ErrUnknownOutcome, context.Cause(ctx))
}

// withdraw removes p from the queue, and reports whether it was still there.
func (b *batcher) withdraw(p *proposal) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i, q := range b.queue {
		if q == p {
			b.queue = append(b.queue[:i:i], b.queue[i+1:]...)
			b.bytes -= len(p.cmd)
			return true
		}
	}
	return false
}

// nextLaunch returns how long the queued commands should wait for more. The result ok is
// false if they must wait for the outcome of an entry instead. The argument waited is true
// if the linger timer has expired. The caller must hold mu.
func (b *batcher) nextLaunch(waited bool) (delay time.Duration, ok bool) {
	if b.roundTrip >= group.WideArea {
		// A follower syncs each append separately, so entries must not arrive faster than
		// its disk can store them. The disks account for the rest of the commit latency.
		spacing := max(entrySpacing, b.linger.baseline-b.roundTrip)
		return spacing - time.Since(b.launched), b.inFlight < maxEntriesInFlight
	}
	if len(b.queue) < b.linger.want && b.bytes < batchBytes && !waited {
		delay = b.linger.delay
	}
	return delay, b.inFlight == 0
}

// launch proposes the queued commands, or starts the linger timer if nextLaunch says that
// they should wait. The caller must hold mu.
func (b *batcher) launch(waited bool) {
	if len(b.queue) == 0 {
		return
	}
	delay, ok := b.nextLaunch(waited)
	if !ok {
		return
	}
	if delay > 0 {
		if b.lingerTimer == nil {
			b.lingerTimer = time.AfterFunc(delay, b.lingerExpired)
		}
		return
	}
	if b.lingerTimer != nil {
		b.lingerTimer.Stop()
		b.lingerTimer = nil
	}
	size, n := 0, 0
	for _, p := range b.queue {
		if n > 0 && size+len(p.cmd) > batchBytes {
			break
		}
		size += len(p.cmd)
		n++
	}
	batch := withNotes(b.queue[:n])
	entry := b.pack(batch) // copy now: a caller that gives up may reuse its buffer
	b.queue = append(b.queue[:0], b.queue[n:]...)
	clear(b.queue[len(b.queue):cap(b.queue)])
	b.bytes -= size
	b.inFlight++
	b.launched = time.Now()
	b.work.Go(func() { b.proposeBatch(batch, n, entry) })
	b.launch(false) // commands that did not fit need a timer
}

// lingerExpired proposes the queued commands, however few they are.
func (b *batcher) lingerExpired() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lingerTimer = nil
	b.launch(true)
}

// proposeBatch proposes one entry, launches the next batch, and delivers the results to
// the callers, of which there are n.
func (b *batcher) proposeBatch(batch []*proposal, n int, entry []byte) {
	start := time.Now()
	// No deadline is needed: callers have their own, and Raft always resolves the
	// proposal.
	failpoint.Hit("replica.batch.before-propose")
	response, err := b.group.Propose(context.Background(), entry)
	failpoint.Hit("replica.batch.before-answer")
	outcomes, ok := response.([]outcome)
	if err == nil && (!ok || len(outcomes) != len(batch)) {
		err = fmt.Errorf("%w: %w", group.ErrUnknownOutcome, errNewerVersion)
	}
	roundTrip := b.group.QuorumRoundTrip()
	b.mu.Lock()
	b.inFlight--
	b.roundTrip = roundTrip
	if err == nil { // a rejection is instant, and would pass for the fastest commit
		b.linger.observe(time.Since(start), n, len(b.queue))
	}
	b.launch(b.closed)
	b.mu.Unlock()
	for i, p := range batch {
		if p.done == nil { // a note
			continue
		}
		if p.err = err; err == nil {
			p.outcome = &outcomes[i]
		}
		close(p.done)
	}
}

// close rejects queued and future commands, and waits for the entries in flight.
func (b *batcher) close() {
	b.rejectAll()
	b.wait()
}

// rejectAll fails the queued commands, and all future ones, with group.ErrClosed.
func (b *batcher) rejectAll() {
	b.mu.Lock()
	b.closed = true
	queue := b.queue
	b.queue, b.bytes = nil, 0
	b.mu.Unlock()
	for _, p := range queue {
		p.reject(group.ErrClosed)
	}
	if b.large != nil {
		b.large.rejectAll()
	}
}

// wait blocks until no entry is in flight.
func (b *batcher) wait() {
	b.work.Wait()
	if b.large != nil {
		b.large.wait()
	}
}
