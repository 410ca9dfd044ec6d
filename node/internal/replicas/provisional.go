package replicas

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/reconcile"
	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/system"
	"github.com/meshkv/meshkv/storage"
)

// A node that creates a keyspace without the cluster's history cannot know whether the name was
// removed before, so it may choose an obsolete generation. The old removal must not delete the
// new writes. They are protected in three stages:
//
//  1. Until the keyspace registry has matched any peer's, the keyspace is not replicated, and
//     package holdings moves the whole replica if the generation turns out to be obsolete.
//  2. From then until the registry is verified, the keyspace replicates. The replica may then
//     receive data that was really removed, from a stale peer, and a peer may really remove the
//     keyspace. So each writer publishes a [system.Claim], and only claimed writes are moved.
//  3. Even a verified group may be only a part of an older cluster that none of its seeds leads
//     to. So the creator publishes one claim for the whole group, which is dormant until they meet.

// firstRoundGrace is how long the first anti-entropy round of the keyspace registry may take on a
// new link. A single entry can overtake that round.
const firstRoundGrace = 2 * time.Second

// claimantGrace is how long a node waits for a peer to bind or withdraw its open claim. The peer
// may have withdrawn the claim before a removal that has reached this node first.
const claimantGrace = 5 * time.Second

// diskTestTimeout exceeds the time after which the store's writer is stalled, so that only the first
// test of a hung disk waits.
const diskTestTimeout = 1500 * time.Millisecond

// removable reports whether the named eventual keyspace can be removed. Any other keyspace stays at its
// first generation, so its writes need no claim.
func removable(name string) bool { return !system.IsReadOnly(name) && !system.IsMirror(name) }

// confirmUnshared ends the first stage once the keyspace registry has matched a peer's.
func (s *Set) confirmUnshared(ctx context.Context) {
	registry := s.Status(holdings.Catalog)
	unshared := slices.DeleteFunc(s.All(), func(r *Replica) bool { return !s.IsProvisional(r.ID.Name) })
	if len(unshared) == 0 || registry.Evidence == knowledge.None {
		return
	}
	if !diskResponds(ctx, s.cfg.Env.Writer) {
		return // see pausedByDisk
	}
	for _, r := range unshared {
		s.applyEntry(ctx, r.ID.Name) // WatchRegistry may not have seen the entry yet
		// The claims must be on disk before the list of provisional keyspaces forgets r.
		if err := s.claimUnshared(ctx, r, registry.Verified); err != nil {
			s.log.Debug("failed to claim the writes of a provisional keyspace; will retry", "keyspace", r.ID.Name, "err", err)
			return
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.apply(s.cfg.Now(), holdings.CatalogSynced{}, nil).err; err != nil && !oserr.DiskFull(err) {
		s.failDataDir(err) // stop the node, or it would keep accepting writes that it never replicates
	}
}

// diskResponds tests the disk with an empty commit. It lets a task that must not block for long, such
// as a link's reader, skip work that needs the disk.
func diskResponds(ctx context.Context, w *storage.Writer) bool {
	if w == nil {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, diskTestTimeout)
	defer cancel()
	return !w.Stalled() && w.WaitIfRoom(ctx, w.Bound(0)) == nil
}

// claimUnshared publishes the claims that r needs once it replicates.
func (s *Set) claimUnshared(ctx context.Context, r *Replica, verified bool) error {
	if !removable(r.ID.Name) {
		return nil
	}
	id, _ := s.currentID(r.ID.Name)
	if err := s.claimForGroup(ctx, id); err != nil || verified {
		return err
	}
	for _, inc := range r.Keyspace.Undo().UnsharedWriters() {
		if err := s.cfg.Registry.Claim(ctx, system.Claim{ID: id, Writer: inc}, s.cfg.Env.Writer != nil); err != nil {
			return err
		}
		r.claimed.Store(true)
		if inc == s.cfg.Env.Writing() {
			r.claimant.Store(uint64(inc))
		}
	}
	return nil
}

// founder returns the oldest incarnation of the cluster, as far as this node knows.
func (s *Set) founder() crdt.Inc {
	oldest := s.cfg.Env.Writing()
	for _, inc := range []crdt.Inc{s.cfg.System.Members.OldestWriter(), s.cfg.System.Registry.OldestWriter()} {
		if inc != 0 {
			oldest = min(oldest, inc)
		}
	}
	return oldest
}

// claimForGroup publishes the group claim on a keyspace that this node has created.
func (s *Set) claimForGroup(ctx context.Context, id holdings.ID) error {
	return s.cfg.Registry.Claim(ctx, system.Claim{ID: id, Writer: s.founder(), Group: true}, false)
}

// NeedsClaim reports whether a write to r must first call [Set.ClaimWrites]. It takes no lock.
func (s *Set) NeedsClaim(r *Replica) bool {
	return r.mayClaim.Load() && r.claimant.Load() != uint64(s.cfg.Env.Writing())
}

// ClaimWrites claims the writes of this node's current incarnation to r, if they need a claim. The
// store commits in order, so the claim is on disk no later than a write that follows it.
func (s *Set) ClaimWrites(ctx context.Context, r *Replica) error {
	if !s.NeedsClaim(r) || s.IsProvisional(r.ID.Name) {
		return nil
	}
	inc := s.cfg.Env.Writing()
	if err := s.cfg.Registry.Claim(ctx, system.Claim{ID: r.ID, Writer: inc}, false); err != nil {
		return err
	}
	r.claimed.Store(true)
	r.Keyspace.SetProvisional(true)
	r.claimant.Store(uint64(inc))
	return nil
}

// claimOwnWrites claims the writes that this node has made by itself, such as transfers of quota.
func (s *Set) claimOwnWrites(ctx context.Context, r *Replica) {
	if !s.NeedsClaim(r) || !slices.Contains(r.Keyspace.Writers(), s.cfg.Env.Writing()) {
		return
	}
	if err := s.ClaimWrites(ctx, r); err != nil {
		s.log.Debug("failed to claim the writes of a provisional keyspace; will retry", "keyspace", r.ID.Name, "err", err)
	}
}

// A settlement holds the inputs of the last successful call of settleClaims.
type settlement struct {
	registry reconcile.Root
	verified bool
	members  *peers.View
}

// settleClaims updates the replicas from the claims, and the claims from the keyspace registry. It
// does nothing if its inputs are unchanged. Unless members is nil, the member list counts as one.
func (s *Set) settleClaims(ctx context.Context, members *peers.View) {
	verified := s.Status(holdings.Catalog).Verified // read first, so that the entries are at least as new
	in, last := settlement{s.cfg.System.Registry.Root(), verified, members}, s.settled.Load()
	if last != nil && members == nil {
		in.members = last.members
	}
	if last != nil && in == *last {
		return
	}
	s.settled.Store(new(in))

	claims := s.cfg.Registry.Claims(ctx, "")
	claimed := make(map[holdings.ID]bool)
	for _, c := range claims {
		claimed[c.ID] = claimed[c.ID] || c.Unverified()
	}
	for _, r := range s.All() {
		if open := claimed[r.ID]; r.claimed.Swap(open) != open && !s.IsProvisional(r.ID.Name) {
			r.Keyspace.SetProvisional(open)
		}
	}
	if !verified || len(claims) == 0 {
		return
	}
	if err := s.bindClaims(ctx, claims); err != nil && ctx.Err() == nil {
		s.settled.Store(nil)
		s.log.Debug("failed to update the claims of provisional keyspaces; will retry", "err", err)
	}
}

// bindClaims ties claims to the current generation of their keyspace, so that the next removal
// deletes their writes, even if it is made by a version that knows no claims. To limit duplicate
// work, only the claimant and one designated node do this.
func (s *Set) bindClaims(ctx context.Context, claims []system.Claim) (err error) {
	if !s.cfg.System.Registry.Chosen() {
		claims = slices.DeleteFunc(claims, func(c system.Claim) bool { return c.Group || s.cfg.Env.Owners.Name(c.Writer) != s.cfg.Name })
	}
	claims = slices.DeleteFunc(claims, func(c system.Claim) bool { // see claimantGrace
		r := s.Get(c.ID.Name)
		l, _, err := s.cfg.Registry.Read(ctx, c.ID.Name)
		undecided := r != nil && r.ID == c.ID && err == nil && l.Generation > c.ID.Gen
		return undecided && s.awaitsClaimant(c)
	})
	if len(claims) == 0 {
		return nil
	}
	founder := s.founder()
	for _, c := range claims {
		err = errors.Join(err, s.cfg.Registry.Bind(ctx, c, founder))
	}
	return err
}

// awaitsClaimant reports whether c is the open claim of another node that may still be running.
func (s *Set) awaitsClaimant(c system.Claim) bool {
	owners := s.cfg.Env.Owners
	return c.Unverified() && owners.Get(c.Writer).State != crdt.OwnerClosed && owners.Name(c.Writer) != s.cfg.Name
}

// survivingClaims returns the claims that move writes of r to the later generation l. It reports
// false if that cannot be decided yet.
func (s *Set) survivingClaims(ctx context.Context, r *Replica, l holdings.Life) (claims []system.Claim, decided bool) {
	onReplica := func() []system.Claim {
		return slices.DeleteFunc(s.cfg.Registry.Claims(ctx, r.ID.Name), func(c system.Claim) bool { return c.ID != r.ID })
	}
	if len(onReplica()) == 0 {
		return nil, true
	}
	if settled, ok := s.cfg.Registry.Settled(ctx, r.ID.Name); !ok || settled != l {
		return nil, false
	}
	oldest, dormant := s.cfg.System.Registry.OldestWriter(), false
	for _, c := range onReplica() {
		switch {
		case c.Dormant(oldest):
			dormant = true
		case c.Generation > l.Generation:
			return nil, false // the entry of that generation is on its way
		case c.Open() || c.Generation == l.Generation:
			claims = append(claims, c)
		}
	}
	if len(claims) > 0 && !slices.ContainsFunc(claims, func(c system.Claim) bool { return !s.awaitsClaimant(c) }) {
		r.claimantsDue.CompareAndSwap(nil, new(time.Now().Add(claimantGrace)))
		if time.Now().Before(*r.claimantsDue.Load()) {
			return nil, false
		}
	}
	if dormant && !slices.ContainsFunc(claims, func(c system.Claim) bool { return c.Group }) {
		r.decideAt.CompareAndSwap(nil, s.firstRoundsEnd.Load()) // links that open later do not extend the wait
		if at := r.decideAt.Load(); at != nil && time.Now().Before(*at) {
			return nil, false
		}
	}
	return claims, true
}

// warnDropped logs how many unclaimed values of r are newer than the registry entry that removes r.
// The remover cannot have seen them.
func (s *Set) warnDropped(ctx context.Context, r *Replica, claims []system.Claim) {
	removal, err := s.cfg.System.Registry.Get(ctx, r.ID.Name, &client.GetOptions{Siblings: true})
	if err != nil {
		return
	}
	dropped := 0
	for e, err := range r.Keyspace.List(ctx, "", nil) {
		covers := func(c system.Claim) bool { return c.Covers(crdt.Inc(e.Version.Inc)) }
		if err == nil && e.Modified.After(removal.Modified) && !slices.ContainsFunc(claims, covers) {
			dropped++
		}
	}
	if dropped > 0 {
		s.log.Warn("discarding values that were written after the keyspace was removed, but before this node learned of the removal", "keyspace", r.ID.Name, "late_values", dropped)
	}
}

// moveClaimed moves the claimed writes of a replica to the later generation l. It reports false if
// that cannot be decided yet, and l must not be applied; RepairRegistry then tries again.
func (s *Set) moveClaimed(ctx context.Context, name string, l holdings.Life) bool {
	r := s.Get(name)
	if r == nil || r.ID.Gen >= l.Generation || s.IsProvisional(name) {
		return true
	}
	claims, decided := s.survivingClaims(ctx, r, l)
	if !decided {
		return false
	}
	s.warnDropped(ctx, r, claims)
	if len(claims) == 0 {
		return true
	}
	writers := append(r.Keyspace.Writers(), s.cfg.Env.Writing())
	for _, c := range claims {
		writers = append(writers, c.Writer)
		if !c.Open() || s.Status(holdings.Catalog).Verified {
			continue
		}
		c.ID.Gen = l.Generation // l may be obsolete too
		if err := s.cfg.Registry.Claim(ctx, c, false); err != nil {
			s.log.Debug("failed to claim the writes of a provisional keyspace; will retry", "keyspace", name, "err", err)
			return false
		}
	}
	slices.Sort(writers)
	writers = slices.DeleteFunc(slices.Compact(writers), func(inc crdt.Inc) bool {
		return !slices.ContainsFunc(claims, func(c system.Claim) bool { return c.Covers(inc) })
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Get(name) != r {
		return false
	}
	now := s.cfg.Now()
	s.apply(now, holdings.Recall{Name: name, Life: l}, nil)
	var drop func(context.Context) error
	moved := s.moveProvisional(holdings.Move{ID: r.ID, Later: l}, func(ks *keyspace.Keyspace, id string, empty bool) (next *keyspace.Keyspace, err error) {
		next, drop, err = ks.Undo().AdvanceLater(now, id, empty, writers)
		return next, err
	})
	if h := s.Subscribers.removal; h != nil {
		drop = h.DropMoved(r.ID, r.Keyspace, drop)
	}
	s.AwaitDropsInBackground([]func(context.Context) error{drop})
	s.apply(now, moved.in, moved.ks)
	return true
}
