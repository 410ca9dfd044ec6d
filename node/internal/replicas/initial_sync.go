package replicas

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/keyspace/feed"
	"github.com/meshkv/meshkv/node/internal/system"
)

// syncPollInterval is how often AwaitSync checks the state of an initial sync.
const syncPollInterval = 50 * time.Millisecond

// stalledJoinTimeout limits the wait of a new replica whose linked peers are all new
// too, and so have no data to send. Other live replicas, to which there is no link yet,
// may still have data. If none arrives within this time, the replica concludes that
// there is none.
const stalledJoinTimeout = 30 * time.Second

// cutOffWarningDelay is how long a new replica must be unable to reach any source of
// its initial data before the node warns.
const cutOffWarningDelay = time.Minute

// A SyncState is the state of the initial sync of a replica.
type SyncState uint8

const (
	SyncRunning  SyncState = iota // the missing data is on its way
	SyncCutOff                    // no replica that could have the missing data is reachable
	SyncAlone                     // no other replica is reachable, and the node knows of none
	SyncComplete                  // the replica has all the data that the cluster had when the replica was created
)

// An initialSync tracks whether a new replica has received the data that other replicas
// already had when it was created.
type initialSync struct {
	done   chan struct{} // closed when the replica is complete
	finish func()        // closes done; may be called twice

	mu           sync.Mutex   // protects the fields below
	stalledSince time.Time    // when the linked peers ran out of data to send; zero while they have more
	cutOffSince  time.Time    // zero unless the state is SyncCutOff
	others       replicaCount // as of the last call of stalledFor
	awaited      []string     // see countAwaited; nil until it is decided
}

func newInitialSync() *initialSync {
	done := make(chan struct{})
	return &initialSync{done: done, finish: sync.OnceFunc(func() { close(done) })}
}

// stalledFor records whether the sync is stalled now, and returns how long it has been
// stalled.
//
// The duration restarts from zero when a replica that may have the missing data turns out
// to be alive but has no link, because it needs time to link. After a partition, for
// example, a member is reported alive before its link is back. Members that join do not
// count, or the sync would never end in a cluster that nodes keep joining.
func (s *initialSync) stalledFor(now time.Time, stalled bool, others replicaCount) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := s.others
	appeared := slices.ContainsFunc(others.unlinked, func(name string) bool {
		return slices.Contains(last.failed, name) || !last.complete && !slices.Contains(last.unlinked, name)
	})
	s.others = others
	if !stalled {
		s.stalledSince = time.Time{}
		return 0
	}
	if s.stalledSince.IsZero() || appeared {
		s.stalledSince = now
	}
	return now.Sub(s.stalledSince)
}

// countAwaited returns how many of the failed replicas may have the missing data, for a sync
// that has been stalled for the duration d.
//
// After stalledJoinTimeout, the live replicas are taken to have no data, so only those that
// were failed at that time count from then on. Otherwise the sync would never end in a
// fleet that always has a failed member.
func (s *initialSync) countAwaited(others replicaCount, d time.Duration) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.awaited == nil && others.complete && others.linked > 0 && d >= stalledJoinTimeout {
		s.awaited = append([]string{}, others.failed...)
	}
	for _, name := range others.failed {
		if s.awaited == nil || slices.Contains(s.awaited, name) {
			n++
		}
	}
	return n
}

// noteSource records that a live replica has the missing data. Any replica may receive the
// data from there, so countAwaited must decide again.
func (s *initialSync) noteSource() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.awaited = nil
}

// noteState records when the sync entered the state SyncCutOff.
func (s *initialSync) noteState(now time.Time, state SyncState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if state != SyncCutOff {
		s.cutOffSince = time.Time{}
	} else if s.cutOffSince.IsZero() {
		s.cutOffSince = now
	}
}

// cutOffFor returns for how long the sync has been in the state SyncCutOff, or 0.
func (s *initialSync) cutOffFor(now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cutOffSince.IsZero() {
		return 0
	}
	return now.Sub(s.cutOffSince)
}

// finishSync marks the initial sync of r as complete. The caller holds s.mu.
//
// It also persists the replica, even if the replica is empty. Otherwise the store would
// not have the keyspace after a restart, and the initial sync would run again. System
// keyspaces are exempt because they have no initial sync. Mirrors (read-only replicas
// of strong keyspaces) are exempt because they persist their own progress.
func (s *Set) finishSync(r *Replica) {
	if !system.IsInternal(r.ID.Name) {
		r.Keyspace.PersistEmpty()
	}
	s.setJoinMarker(r.ID, false)
	r.sync.finish()
}

// A stalledSync describes an initial sync that is stalled because no linked peer has
// any more data to send.
type stalledSync struct {
	duration     time.Duration
	membersKnown bool // the node knows which nodes hold the keyspace
	nodeLinked   bool // the node has a link to any other node
	// These fields count the keyspace's other replicas. linked counts those that have a
	// link but are in their own initial sync, unlinked those that are alive but have no
	// link, and failed those that are down and may have data.
	linked, unlinked, failed int
}

func (s stalledSync) state() SyncState {
	timeout := aloneAfter
	if s.linked > 0 {
		timeout = stalledJoinTimeout
	}
	switch {
	case s.membersKnown && s.unlinked == 0 && s.failed == 0:
		return SyncComplete
	case s.duration < timeout && (s.unlinked > 0 || !s.membersKnown && s.nodeLinked):
		return SyncRunning
	case s.membersKnown && s.linked > 0 && s.failed == 0:
		return SyncComplete
	case s.linked+s.unlinked+s.failed == 0 && !s.nodeLinked:
		return SyncAlone
	}
	return SyncCutOff
}

// syncStateOf returns the state of the initial sync of r.
func (s *Set) syncStateOf(r *Replica) SyncState {
	if system.IsMirror(r.ID.Name) {
		if (r.Keyspace.Synced() || len(s.cfg.Directory.Holders(r.ID.Name)) == 0) && s.cfg.Strong.MirrorSynced(r.Keyspace) {
			return SyncComplete
		}
		return SyncRunning
	}
	progress := r.Keyspace.JoinProgress()
	switch {
	case progress.CaughtUp:
		return SyncComplete
	case !progress.Stalled:
		if progress.HasSource {
			r.sync.noteSource()
		}
		r.sync.stalledFor(time.Now(), false, replicaCount{})
		return SyncRunning
	}
	others := s.countReplicas(r, progress.Peers)
	d := r.sync.stalledFor(time.Now(), true, others)
	stalled := stalledSync{
		duration: d, membersKnown: others.complete, nodeLinked: s.cfg.Links.Len() > 0,
		linked: others.linked, unlinked: len(others.unlinked), failed: r.sync.countAwaited(others, d),
	}
	if stalled.failed > 0 && r.Serves() && s.isNewKeyspace(r.ID.Name) {
		stalled.failed = 0 // the keyspace is new, so failed replicas cannot have older data to wait for
	}
	return stalled.state()
}

// A replicaCount describes the other replicas of a keyspace.
type replicaCount struct {
	complete bool     // the node knows which nodes hold the keyspace
	linked   int      // replicate with this node
	unlinked []string // are alive, but do not replicate with this node
	failed   []string
}

// countReplicas counts the other replicas of r's keyspace, given the peers with which r
// replicates. It counts a node if the member list, the directory or the links say so, because
// each of them learns of a new replica at a different time.
func (s *Set) countReplicas(r *Replica, linked []gossip.PeerID) (c replicaCount) {
	d := s.cfg.Directory
	registered, known := d.Registered(r.ID.Name)
	c.complete = known || s.cfg.Seeds.None() && len(registered) == 1
	alive := make(map[string]bool)
	for _, name := range registered {
		_, alive[name] = s.cfg.Links.LinkedTo(name)
	}
	for _, m := range d.View().Others() {
		if _, listed := alive[m.Name]; m.Alive() && (listed || m.MayHold(r.ID.Name)) {
			alive[m.Name] = true
		}
	}
	delete(alive, s.cfg.Name)
	for name, isAlive := range alive {
		switch {
		case slices.ContainsFunc(linked, func(p gossip.PeerID) bool { return keyspace.PeerName(p) == name }):
			c.linked++
		case isAlive:
			c.unlinked = append(c.unlinked, name)
		default:
			c.failed = append(c.failed, name)
		}
	}
	return c
}

// isNewKeyspace is for a keyspace that this node created before it reached its cluster.
// It reports whether the keyspace is really new, as opposed to one that the cluster
// already had.
//
// The answer depends on which nodes wrote the keyspace's entry in the cluster's list of
// keyspaces. The keyspace is new if only this node did, or if several nodes did so
// concurrently and all of them are still running.
func (s *Set) isNewKeyspace(name string) bool {
	if s.IsProvisional(name) {
		return false
	}
	e, err := s.cfg.System.Registry.Get(context.Background(), name, &client.GetOptions{Siblings: true})
	if err != nil {
		return false
	}
	if len(e.Siblings) == 0 {
		return e.Origin == s.cfg.Name
	}
	ended := func(c client.Sibling) bool {
		return s.cfg.Env.Owners.Get(crdt.Inc(c.Version.Inc)).State != crdt.OwnerAlive
	}
	return !ended(client.Sibling{Version: e.Version}) && !slices.ContainsFunc(e.Siblings, ended)
}

// advanceSync completes the initial sync of r if it can, and returns its state.
func (s *Set) advanceSync(r *Replica) SyncState {
	if r.Complete() {
		return SyncComplete
	}
	state := s.syncStateOf(r)
	r.sync.noteState(time.Now(), state)
	if state == SyncComplete || state == SyncAlone && !r.Serves() {
		s.mu.Lock()
		defer s.mu.Unlock()
		r.startServing()
		if state == SyncComplete && !r.Complete() && !r.Gone() {
			r.Keyspace.SetJoining(s.cfg.Now(), false)
			s.finishSync(r)
			s.log.Info("keyspace joined: the initial sync is complete", "keyspace", r.ID.Name)
		}
	}
	return state
}

// AdvanceSyncs checks whether each replica has finished its initial sync. During that
// sync, the node records which reads it forwarded to other nodes (see
// [Replica.RemoteReads]). AdvanceSyncs lets those records expire once the sync is over.
// It then calls Reassess.
func (s *Set) AdvanceSyncs() {
	for _, r := range s.All() {
		if !r.Gone() && s.advanceSync(r) == SyncComplete {
			r.RemoteReads.Expire(time.Now())
		}
	}
	s.Reassess()
}

// SyncWarnings returns a warning for each replica that has been unable to reach any
// source for its initial sync for at least cutOffWarningDelay.
func (s *Set) SyncWarnings(now time.Time) (all []problem.Problem) {
	for _, r := range s.All() {
		if d := r.sync.cutOffFor(now); d >= cutOffWarningDelay && !r.Complete() {
			all = append(all, problem.Problem{
				Code:    problem.InitialSync,
				Subject: r.ID.Name,
				Cause:   fmt.Sprintf("keyspace %s: the initial sync has been cut off for %s, because no node with a complete replica is reachable", r.ID.Name, d.Round(time.Second)),
				Fix:     "Start or reconnect the nodes that hold the keyspace, or remove those that will not return",
			})
		}
	}
	return all
}

// AwaitSync waits while the initial sync of r is running, until timeout or the end of
// ctx, and returns its state.
func (s *Set) AwaitSync(ctx context.Context, r *Replica, timeout time.Duration) (SyncState, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		switch {
		case r.Gone():
			return SyncRunning, ErrNotHeld
		case wait.Closed(s.cfg.Lifecycle.Stopping):
			return SyncRunning, client.ErrDraining
		}
		if state := s.advanceSync(r); state != SyncRunning || ctx.Err() != nil {
			return state, nil
		}
		select {
		case <-r.sync.done:
		case <-ctx.Done():
		case <-time.After(syncPollInterval):
		}
	}
}

// Watch opens the watch that c describes on the local replica r.
//
// During the initial sync, the watch delivers data as it arrives, but delays the
// client.EventSynced event until the sync is complete. If the node cannot reach its
// cluster, the watch sends that event without waiting, and reports itself as stale.
func (s *Set) Watch(r *Replica, c *client.Call) (client.Watch, error) {
	var join feed.Join
	if !r.Complete() || c.Watch != nil && c.Watch.From == feed.EmptyCursor {
		alone := s.cfg.Links.Len() == 0 && (r.Serves() || s.advanceSync(r) == SyncAlone)
		join = feed.Join{Done: r.sync.done, HoldSynced: !alone}
	}
	w, err := r.Keyspace.WatchJoining(c.Key, c.Watch, join)
	if err != nil {
		return nil, r.explain(err)
	}
	return &replicaWatch{w, r}, nil
}
