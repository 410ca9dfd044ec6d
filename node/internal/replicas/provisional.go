package replicas

import (
	"context"
	"errors"
	"slices"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/system"
)

// A node that creates a keyspace without the cluster's history cannot know whether the name was
// removed before, so it may choose an obsolete generation. The old removal must not delete the
// new writes. They are protected in two stages:
//
//  1. Until the keyspace registry has matched any peer's, the keyspace is not replicated, and
//     package holdings moves the whole replica if the generation turns out to be obsolete.
//  2. From then until the registry is verified, the keyspace replicates. The replica may then
//     receive data that was really removed, from a stale peer, and a peer may really remove the
//     keyspace. So each writer publishes a [system.Claim], and only claimed writes are moved.

// settleProvisional advances the provisional keyspaces, if there are any.
func (s *Set) settleProvisional(ctx context.Context) {
	s.confirmUnshared(ctx)
	if s.claimsOpen.Load() || !s.Status(holdings.Catalog).Verified {
		s.settleClaims(ctx)
	}
}

// confirmUnshared ends the first stage once the keyspace registry has matched a peer's.
func (s *Set) confirmUnshared(ctx context.Context) {
	registry := s.Status(holdings.Catalog)
	unshared := slices.DeleteFunc(s.All(), func(r *Replica) bool { return !s.IsProvisional(r.ID.Name) })
	if len(unshared) == 0 || registry.Evidence == knowledge.None {
		return
	}
	for _, r := range unshared {
		s.applyEntry(ctx, r.ID.Name) // WatchRegistry may not have seen the entry yet
		if registry.Verified {
			continue
		}
		// The claims must be on disk before the list of provisional keyspaces forgets r.
		id, _ := s.currentID(r.ID.Name)
		if err := s.claim(ctx, id, append(r.Keyspace.Writers(), s.cfg.Env.Writing()), s.cfg.Env.Writer != nil); err != nil {
			s.log.Debug("failed to claim the writes of a provisional keyspace; will retry", "keyspace", id.Name, "err", err)
			return
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.apply(s.cfg.Now(), holdings.CatalogSynced{}, nil).err; err != nil {
		s.failDataDir(err) // stop the node, or it would keep accepting writes that it never replicates
	}
}

// claim publishes a claim for each of the writers.
func (s *Set) claim(ctx context.Context, id holdings.ID, writers []crdt.Inc, durable bool) error {
	s.claimsOpen.Store(true)
	return s.cfg.Registry.Claim(ctx, id, writers, durable)
}

// claimOwn claims the writes of this node's current incarnation to r, if they need a claim.
func (s *Set) claimOwn(ctx context.Context, r *Replica) error {
	inc := s.cfg.Env.Writing()
	if !r.mayClaim.Load() || r.claimant.Load() == uint64(inc) || s.IsProvisional(r.ID.Name) {
		return nil
	}
	err := s.claim(ctx, r.ID, []crdt.Inc{inc}, false)
	if err == nil {
		r.claimant.Store(uint64(inc))
	}
	return err
}

// settleClaims does the work of the second stage. It is idempotent.
func (s *Set) settleClaims(ctx context.Context) {
	verified := s.Status(holdings.Catalog).Verified // read first, so that the entries are at least as new
	claims := s.cfg.Registry.Claims(ctx, "")
	s.claimsOpen.Store(slices.ContainsFunc(claims, system.Claim.Open))
	var err error
	for _, r := range s.All() {
		open := slices.ContainsFunc(claims, func(c system.Claim) bool { return c.ID == r.ID && c.Open() })
		// A node that is still syncing has probably reached a verified peer, and need not claim
		// every keyspace that it joins.
		if open || s.MemberList() == knowledge.Synced {
			err = errors.Join(err, s.claimOwn(ctx, r))
		}
		if r.claimed.Swap(open) != open && !s.IsProvisional(r.ID.Name) {
			r.Keyspace.SetProvisional(open)
		}
	}
	if verified && len(claims) > 0 {
		err = errors.Join(err, s.bindClaims(ctx, claims))
	}
	if err != nil && ctx.Err() == nil {
		s.log.Debug("failed to update the claims of provisional keyspaces; will retry", "err", err)
	}
}

// bindClaims ties claims to the current generation of their keyspace, so that the next removal
// deletes their writes, even if it is made by a version that knows no claims. To limit duplicate
// work, only the claimants and one designated node do this.
func (s *Set) bindClaims(ctx context.Context, claims []system.Claim) (err error) {
	own := func(c system.Claim) bool { return s.cfg.Env.Owners.Name(c.Writer) == s.cfg.Name }
	if !slices.ContainsFunc(claims, own) && !s.cfg.System.Registry.Chosen() {
		return nil
	}
	for _, c := range claims {
		err = errors.Join(err, s.cfg.Registry.Bind(ctx, c))
	}
	return err
}

// moveClaimed moves the claimed writes of a replica to the later generation l. It reports false if
// that cannot be decided yet, and l must not be applied; RepairRegistry then tries again.
func (s *Set) moveClaimed(ctx context.Context, name string, l holdings.Life) bool {
	r := s.Get(name)
	if r == nil || r.ID.Gen >= l.Generation || s.IsProvisional(name) {
		return true
	}
	if !slices.ContainsFunc(s.cfg.Registry.Claims(ctx, name), func(c system.Claim) bool { return c.ID == r.ID }) {
		return true
	}
	if settled, ok := s.cfg.Registry.Settled(ctx, name); !ok || settled != l {
		return false
	}
	var writers, open []crdt.Inc
	for _, c := range s.cfg.Registry.Claims(ctx, name) {
		switch {
		case c.ID != r.ID:
		case c.Open():
			writers, open = append(writers, c.Writer), append(open, c.Writer)
		case c.Generation > l.Generation:
			return false // the entry of that generation is on its way
		case c.Generation == l.Generation:
			writers = append(writers, c.Writer)
		}
	}
	if len(writers) == 0 {
		return true
	}
	if !s.Status(holdings.Catalog).Verified { // l may be obsolete too
		if err := s.claim(ctx, holdings.ID{Name: name, Gen: l.Generation}, open, false); err != nil {
			s.log.Debug("failed to claim the writes of a provisional keyspace; will retry", "keyspace", name, "err", err)
			return false
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Get(name) != r {
		return false
	}
	now := s.cfg.Now()
	s.apply(now, holdings.Recall{Name: name, Life: l}, nil)
	moved := s.moveProvisional(now, holdings.Move{ID: r.ID, Later: l}, writers)
	s.apply(now, moved.in, moved.ks)
	return true
}
