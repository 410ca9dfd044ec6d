package group

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// maxQueuedReads is the number of reads that can queue for the next round. Further
	// reads block until there is space.
	maxQueuedReads = 1024
	// confirmTimeout limits the duration of one ReadIndex round.
	confirmTimeout = time.Second
	// roundSpacing is the least time between the starts of overlapping rounds. Together
	// with confirmTimeout, it bounds their number.
	roundSpacing = 5 * time.Millisecond
)

// ReadIndex waits until the local FSM has applied everything that was committed before
// the call, so that a following read of the FSM is linearizable. It must be called on
// the leader, and returns the index up to which the FSM is known to be current.
// Concurrent calls share one round of heartbeats. The error matches ErrNotLeader,
// ErrOverloaded or ErrClosed, or comes from ctx. It is always safe to retry.
//
// A round follows Ongaro 2014, §6.4. Once an entry of the current term is committed,
// the leader notes its commit index, and then sends heartbeats, which a voter with a
// higher term rejects. If a majority, including this replica, has no higher term, then
// no later leader had committed anything when the round started, because its voters
// would overlap with that majority.
//
// raft.VerifyLeader is not enough. It counts every response that arrives after the
// call, including responses to heartbeats sent before it:
//
//	A is the leader and sends a heartbeat to B; B's response is delayed
//	B is elected by B and C (a transfer needs no timeout) and commits x=2
//	a client asks A for x; A calls VerifyLeader
//	B's response from the old term arrives; A and B are a majority, so A serves x=1
func (g *Group) ReadIndex(ctx context.Context) (uint64, error) {
	if index, ok := g.reads.tryFastRound(); ok {
		return index, nil
	}
	r := &readRequest{done: make(chan struct{})}
	select {
	case g.reads.queue <- r:
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	case <-g.ctx.Done():
		return 0, notApplied(ErrClosed)
	}
	select {
	case <-r.done:
		return r.index, r.err
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	case <-g.ctx.Done():
		return 0, notApplied(ErrClosed)
	}
}

// A readRequest is a ReadIndex call that waits for a round. index and err are valid
// once done is closed.
type readRequest struct {
	index uint64
	err   error
	done  chan struct{}
}

// A reader runs ReadIndex rounds, one at a time, in its own goroutine. If the quorum is far
// away (see WideArea), the rounds overlap instead, so that a read costs one round trip and
// does not also wait for the previous round.
type reader struct {
	g        *Group
	queue    chan *readRequest
	confirms atomic.Uint64

	committedTerm  atomic.Uint64 // latest term in which this leader is known to have committed an entry
	appliedThrough atomic.Uint64 // all commands up to this index are applied, as last verified by waitApplied
	turn           atomic.Uint32 // rotates which voter is probed first

	probesMu sync.Mutex             // protects probes
	probes   map[string]*voterProbe // by voter ID

	fastMu      sync.Mutex // held by tryFastRound; protects the fields below
	fastVoter   int        // selects the voter that tryFastRound probes
	fastRetryAt time.Time  // tryFastRound is disabled until this time, after a slow or failed probe
}

// A voterProbe is the state of the ReadIndex heartbeats (probes) sent to one voter.
type voterProbe struct {
	inFlight     chan struct{} // semaphore, held while a probe is in flight
	unresponsive atomic.Bool   // the voter has not responded to the last probe
}

func newReader(g *Group) *reader {
	return &reader{g: g, queue: make(chan *readRequest, maxQueuedReads), probes: make(map[string]*voterProbe)}
}

func (r *reader) run() {
	var batch []*readRequest
	for {
		select {
		case <-r.g.ctx.Done():
			// The group is closed. The waiting reads see that too, so they need no
			// answer.
			return
		case first := <-r.queue:
			batch = append(batch[:0], first)
		}
		for len(batch) < maxQueuedReads && len(r.queue) > 0 {
			batch = append(batch, <-r.queue)
		}
		if !r.overlaps() {
			r.serve(batch)
			continue
		}
		reads := slices.Clone(batch)
		r.g.work.Go(func() { r.serve(reads) })
		if wait.Sleep(r.g.ctx, roundSpacing) != nil {
			return
		}
	}
}

// overlaps reports whether rounds may overlap.
func (r *reader) overlaps() bool { return r.g.QuorumRoundTrip() >= WideArea }

// serve runs one round for the reads, which must have started before the call.
func (r *reader) serve(reads []*readRequest) {
	index, err := r.round()
	for _, b := range reads {
		b.index, b.err = index, err
		close(b.done)
	}
}

// tryFastRound confirms leadership for a single read on the caller's goroutine, if no
// other read is waiting and the group has two or three voters. One follower's response
// then completes a quorum, and arrives sooner than a handoff to the reader goroutine
// would take. If ok is false, the caller must queue the read for the reader goroutine.
func (r *reader) tryFastRound() (index uint64, ok bool) {
	term, leads := r.g.leaderTerm()
	if !leads || r.committedTerm.Load() != term || r.g.cfg.Heartbeats == nil || len(r.queue) > 0 || r.overlaps() || !r.fastMu.TryLock() {
		return 0, false
	}
	defer r.fastMu.Unlock()
	voters, err := r.g.voters()
	self := slices.IndexFunc(voters, func(v Server) bool { return v.ID == r.g.cfg.ID })
	if err != nil || self < 0 || len(voters) < 2 || len(voters) > 3 || time.Now().Before(r.fastRetryAt) {
		return 0, false
	}
	index = r.g.commitIndex()
	if !r.isApplied(index) {
		return 0, false
	}
	other := voters[(self+1+r.fastVoter%(len(voters)-1))%len(voters)]
	req := r.g.appendRequest(term)
	answer, err := r.g.cfg.Heartbeats.Ask(other.Addr, beatOf(&req), hedgeDelay)
	if err != nil || !answer.OK || answer.Term != term {
		r.fastVoter, r.fastRetryAt = r.fastVoter+1, time.Now().Add(fastRoundCooldown)
		return 0, false
	}
	if now, leads := r.g.leaderTerm(); !leads || now != term {
		return 0, false
	}
	r.confirms.Add(1)
	return index, true
}

// round runs one ReadIndex round; see Group.ReadIndex for the algorithm.
func (r *reader) round() (uint64, error) {
	ctx, cancel := context.WithTimeoutCause(r.g.ctx, confirmTimeout, fmt.Errorf("cannot confirm Raft leadership: no response from a majority of the voters: %w", r.g.NotLeader()))
	defer cancel()
	term, ok := r.g.leaderTerm()
	if !ok {
		return 0, r.g.NotLeader()
	}
	if r.committedTerm.Load() != term {
		// A new leader's commit index may lag behind its predecessor's, so commit a
		// barrier first.
		err := r.g.submit(ctx, 0, func(timeout time.Duration) raft.Future { return r.g.raft.Barrier(timeout) })
		if errors.Is(err, ErrUnknownOutcome) {
			err = r.g.NotLeader() // the barrier entry changes no data, so it does not matter whether it was committed
		}
		if err != nil {
			return 0, err
		}
		if now, ok := r.g.leaderTerm(); !ok || now != term {
			return 0, r.g.NotLeader()
		}
		r.committedTerm.Store(term)
	}
	index := r.g.commitIndex()
	voters, err := r.g.voters()
	if err != nil {
		return 0, err
	}
	if err := r.confirm(ctx, term, voters); err != nil {
		return 0, err
	}
	if now, ok := r.g.leaderTerm(); !ok || now != term {
		return 0, r.g.NotLeader()
	}
	r.confirms.Add(1)
	return index, r.waitApplied(ctx, index)
}

// waitApplied waits until all commands up to index are applied. Raft's internal entries
// never reach the FSM, so waitApplied searches backward from index for the last entry
// that does reach the FSM, and waits for that entry.
func (r *reader) waitApplied(ctx context.Context, index uint64) error {
	for last := index; !r.isApplied(last); last-- {
		var log raft.Log
		err := r.g.cfg.Log.GetLog(last, &log)
		if errors.Is(err, raft.ErrLogNotFound) {
			break // compacted, and therefore already applied
		}
		if err != nil {
			return fmt.Errorf("read entry %d from the Raft log: %w", last, err)
		}
		if log.Type == raft.LogCommand || log.Type == raft.LogConfiguration {
			if err := r.g.applier.wait(ctx, last); err != nil {
				return err
			}
			break
		}
	}
	r.appliedThrough.Store(index)
	return nil
}

// isApplied reports whether all commands up to index are known to be applied.
func (r *reader) isApplied(index uint64) bool {
	return index <= r.appliedThrough.Load() || index <= r.g.applier.applied()
}

// confirm sends heartbeats, and returns nil once a majority of the given voters have
// confirmed that their terms are no higher than the given term. It must run on a goroutine of g.work.
func (r *reader) confirm(ctx context.Context, term uint64, voters []Server) error {
	need := len(voters)/2 + 1
	others := r.probeOrder(voters)
	if len(others) < len(voters) {
		need-- // this replica is a voter
	}
	answers, roundDone := make(chan bool, len(others)), make(chan struct{})
	defer close(roundDone)
	overlaps := r.overlaps()
	ask := func(some []Server) {
		for _, v := range some {
			// Calling Go cannot race with the Wait in Close: the current goroutine
			// belongs to the same WaitGroup, so the counter is above zero.
			r.g.work.Go(func() {
				if overlaps {
					r.probe(v, term, answers)
				} else {
					r.probeInTurn(v, term, answers, roundDone)
				}
			})
		}
	}
	// Send heartbeats to only as many voters as a quorum needs, because the main cost
	// of a heartbeat is waking the peer's process. The voters take turns, and
	// responsive ones are preferred. If a response is slow, ask the remaining voters
	// too.
	first := min(need, len(others))
	if overlaps { // every response is slow
		first = len(others)
	}
	ask(others[:first])
	slow := time.NewTimer(hedgeDelay)
	defer slow.Stop()
	for need > 0 {
		select {
		case follows := <-answers:
			if !follows {
				return r.g.NotLeader()
			}
			need--
		case <-slow.C:
			ask(others[first:])
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

const (
	// hedgeDelay is how long a round waits for the first voters before it probes the
	// rest.
	hedgeDelay = 5 * time.Millisecond
	// fastRoundCooldown is how long tryFastRound stays disabled after it failed. On a
	// network where every round trip takes longer than hedgeDelay, each retry would
	// fail too.
	fastRoundCooldown = time.Second
	// probeWait is how long a probe waits for the previous probe to the same voter,
	// which may have been lost.
	probeWait = 100 * time.Millisecond
)

// probeOrder returns the other voters in the order in which they should be probed.
func (r *reader) probeOrder(voters []Server) []Server {
	at := r.turn.Add(1) % uint32(max(len(voters), 1))
	others := slices.DeleteFunc(slices.Concat(voters[at:], voters[:at]), func(v Server) bool { return v.ID == r.g.cfg.ID })
	silent := func(v Server) int {
		if r.probeOf(v).unresponsive.Load() {
			return 1
		}
		return 0
	}
	slices.SortStableFunc(others, func(a, b Server) int { return silent(a) - silent(b) })
	return others
}

func (r *reader) probeOf(v Server) *voterProbe {
	r.probesMu.Lock()
	defer r.probesMu.Unlock()
	probe := r.probes[v.ID]
	if probe == nil {
		probe = &voterProbe{inFlight: make(chan struct{}, 1)}
		r.probes[v.ID] = probe
	}
	return probe
}

// probeInTurn is like probe, but first waits up to probeWait for the previous probe to the
// voter, and gives up if the round ends in the meantime.
func (r *reader) probeInTurn(to Server, term uint64, answers chan<- bool, roundDone <-chan struct{}) {
	a := r.probeOf(to)
	select {
	case a.inFlight <- struct{}{}:
		defer func() { <-a.inFlight }()
	case <-time.After(probeWait):
	case <-roundDone:
		return
	}
	r.probe(to, term, answers)
}

// probe sends a heartbeat to a voter, and sends the result on the channel answers: true
// if the voter's term is no higher than the given term. It sends no result if the voter
// is unreachable.
func (r *reader) probe(to Server, term uint64, answers chan<- bool) {
	a := r.probeOf(to)
	a.unresponsive.Store(true) // prefer other voters until this one responds
	req := r.g.appendRequest(term)
	var resp raft.AppendEntriesResponse
	if err := r.g.transport.sendHeartbeatNow(raft.Server{ID: raft.ServerID(to.ID), Address: raft.ServerAddress(to.Addr)}, &req, &resp); err != nil {
		r.g.cfg.Logger.Debug("cannot confirm Raft leadership for a read: the heartbeat to a voter failed", "peer", to.ID, "err", err)
		return
	}
	a.unresponsive.Store(false)
	if later := resp.Term > term; later || resp.Success {
		answers <- !later
	}
}

// ReadIndexFor is ReadIndex on behalf of another voter. The argument term is that
// voter's current term, which the voter must have sampled after its waiting reads
// started.
//
// In a group of at most three voters, that voter and the leader form a majority. If
// neither has seen a later term, leadership is confirmed without heartbeats. Otherwise
// ReadIndexFor falls back to ReadIndex.
func (g *Group) ReadIndexFor(ctx context.Context, voter string, term uint64) (uint64, error) {
	index, ok := g.confirmedWith(voter, term)
	if !ok {
		return g.ReadIndex(ctx)
	}
	return index, g.reads.waitApplied(ctx, index)
}

// ReadIndexNow is the nonblocking form of ReadIndexFor. ok is false if the call would
// have to wait.
func (g *Group) ReadIndexNow(voter string, term uint64) (index uint64, ok bool) {
	index, ok = g.confirmedWith(voter, term)
	return index, ok && g.reads.isApplied(index)
}

// confirmedWith returns the commit index if this replica and the given voter are both
// in the given term and form a quorum, which confirms this replica's leadership.
func (g *Group) confirmedWith(voter string, term uint64) (index uint64, ok bool) {
	if now, leads := g.leaderTerm(); !leads || now != term || g.reads.committedTerm.Load() != term || voter == g.cfg.ID {
		return 0, false
	}
	voters, err := g.voters()
	if err != nil || len(voters) > 3 || !isVoter(voters, voter) || !isVoter(voters, g.cfg.ID) {
		return 0, false
	}
	index = g.commitIndex()
	now, leads := g.leaderTerm()
	return index, leads && now == term
}

func isVoter(voters []Server, id string) bool {
	return slices.ContainsFunc(voters, func(v Server) bool { return v.ID == id })
}

// NotifyCommit makes the leader notify the given member immediately that the entries up
// to index are committed, because a read on that member is waiting for them. Without
// this call, the member finds out slightly later, or with the next entry. NotifyCommit
// does nothing on a follower.
func (g *Group) NotifyCommit(member string, index uint64) {
	if term, leads := g.leaderTerm(); leads {
		g.progress.recordWait(raft.ServerID(member), term, index)
	}
}
