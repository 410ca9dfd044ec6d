package replicas

import (
	"context"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/internal/model/provenance"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/system"
)

// Supersede executes client.OpSupersede. It returns the result of provenance.Prepare or provenance.Joined.
func (s *Set) Supersede(ctx context.Context, c *client.Call) (bool, error) {
	if err := system.CheckUserName(c.Keyspace); err != nil {
		return false, err
	}
	page, err := provenance.Decode(c.Value)
	switch {
	case err != nil:
		return false, fmt.Errorf("%w: %w", client.ErrBadRequest, err)
	case page.Summary == nil, !slices.Contains([]string{provenance.Prepare, provenance.Joined, provenance.Apply}, c.Key):
		return false, fmt.Errorf("%w: operation %v needs a step and a summary", client.ErrBadRequest, c.Op)
	case c.Key == provenance.Joined:
		r := s.Get(c.Keyspace)
		return r != nil && r.Keyspace.Undo().HasCellsOf(page.Summary), nil
	}
	// The clock must gain no writer that could be this cluster's own. A group claim would move its dots to a
	// later generation, where they name other writes.
	founder := s.founder()
	if slices.ContainsFunc(page.Summary.Seen, func(sp crdt.Span) bool { return sp.Inc >= founder }) {
		return false, nil
	}
	page.Summary.Horizon = min(page.Summary.Horizon, founder)
	target := restoreTarget{s, holdings.ID{Name: c.Keyspace, Gen: page.Summary.Generation}}
	if c.Key == provenance.Prepare {
		return target.prepare(ctx, page.Summary)
	}
	r := s.Get(c.Keyspace)
	if err := target.check(r); err != nil {
		return false, err
	}
	checkpoints := s.cfg.Directory.ClusterLevel() >= protocol.CounterRepairs
	return false, r.Keyspace.Undo().Supersede(ctx, &page, checkpoints)
}

// A restoreTarget is the keyspace into which a backup is restored.
type restoreTarget struct {
	set   *Set
	saved holdings.ID // the name and the generation in the backup
}

// prepare reports whether the keyspace needs the provenance of the backup. If the keyspace does not
// exist, prepare ensures that it will be created in the saved generation.
func (t restoreTarget) prepare(ctx context.Context, outline *provenance.Summary) (bool, error) {
	s, id := t.set, t.saved
	s.refreshEntry(id.Name)
	l, exists := s.Life(id.Name)
	r := s.Get(id.Name)
	switch {
	case l.Generation > id.Gen: // a node that returns with the saved generation drops its replica
		return false, nil
	case r != nil && !r.Keyspace.Undo().NeedsProvenance(outline):
		return false, nil
	case exists:
		return true, t.check(r)
	case !s.Status(holdings.Catalog).Verified:
		return false, NotSyncedError(id.Name)
	case l.Generation == id.Gen:
		return true, nil
	}
	// Skipping generations acts like a removal, so no member may have a replica that this node does not know of.
	holders := s.cfg.Directory.View().PossibleHolders(id.Name)
	if i := slices.IndexFunc(holders, func(m *peers.Member) bool { return !m.Alive() }); i >= 0 {
		return false, fmt.Errorf("%w: member %s is down, and may have another keyspace of this name", client.ErrUnavailable, holders[i].Name)
	}
	if err := s.cfg.Registry.Write(id.Name, holdings.Life{Generation: id.Gen, Removed: true}); err != nil {
		return false, err
	}
	s.applyEntry(ctx, id.Name)
	return true, nil
}

// check returns an error unless r, which may be nil, can take the provenance of the backup.
func (t restoreTarget) check(r *Replica) error {
	s, id := t.set, t.saved
	switch {
	case r == nil:
		return ErrNotHeld
	case r.ID != id:
		return fmt.Errorf("%w: the keyspace has generation %d here, but %d in the backup", client.ErrConflict, r.ID.Gen, id.Gen)
	case !s.Status(holdings.Catalog).Verified: // the generation may be obsolete
		return NotSyncedError(id.Name)
	case !r.Serves():
		// The restore has compared the keys at another replica. It does not write the equal ones, so
		// that replica has their only cells, and would delete them.
		return fmt.Errorf("%w: this node is still copying keyspace %s", client.ErrJoining, id.Name)
	}
	return nil
}
