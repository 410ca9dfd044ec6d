package incarnation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/node/internal/system"
)

// sealInterval is how often a [Sealer] wakes up.
const sealInterval = 8 * pulse.Beat

// sweepBatch is how many records [Sealer.sweep] deletes in one op. That many keys of _seals fit in an update.
const sweepBatch = 256

// A hex64 is encoded as a hex string, because JSON numbers cannot portably hold 64 bits.
type hex64 uint64

// MarshalText implements encoding.TextMarshaler.
func (r hex64) MarshalText() ([]byte, error) { return fmt.Appendf(nil, "%016x", uint64(r)), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (r *hex64) UnmarshalText(b []byte) error {
	u, err := strconv.ParseUint(string(b), 16, 64)
	*r = hex64(u)
	return err
}

// SealerConfig holds the settings and dependencies of a [Sealer].
type SealerConfig struct {
	Name    string // this node's name
	Secured bool   // whether the cluster is secured
	// SealAfter is how long a replica's set of writes from stopped nodes must stay
	// unchanged before this node vouches for it.
	SealAfter time.Duration
	// RetireAfter is the age at which an incarnation is forgotten, provided that all
	// replicas agree on its writes (it is sealed) and none of its values remain.
	RetireAfter time.Duration
	// ReapAfter is how long an incarnation may be absent before it is closed.
	ReapAfter time.Duration

	Env          *keyspace.Env
	System       system.Keyspaces
	Replicas     *replicas.Set
	Directory    *peers.Directory
	Incarnations *Manager
	Mesh         *mesh.Mesh
	Drops        *report.Drops
	Logger       *slog.Logger

	// Now reads the node's wall clock.
	Now func() time.Time
	// Draining reports whether the node is leaving or stopping.
	Draining func() bool
}

// A Sealer runs the sealing protocol for all local replicas. Warnings, Stalled, Batch and
// Absent are safe for concurrent use. All other state belongs to the goroutine that calls Run.
type Sealer struct {
	cfg     SealerConfig
	rounds  map[string]*round          // by keyspace ID
	surveys map[string]*keyspace.Seals // by keyspace ID; empty unless a member is below protocol.SealProposals
	stalled atomic.Pointer[[]problem.Problem]
	batch   atomic.Int64 // incarnations in the largest standing proposal, as of the last step
	absent  absences
}

// NewSealer returns a sealer.
func NewSealer(cfg SealerConfig) *Sealer {
	s := &Sealer{cfg: cfg, surveys: make(map[string]*keyspace.Seals)}
	s.absent.cfg = &s.cfg
	s.stalled.Store(new([]problem.Problem))
	return s
}

// Warnings returns the problems that need an operator.
func (s *Sealer) Warnings() []problem.Problem {
	return slices.Concat(*s.stalled.Load(), s.batchWarnings(), s.absent.warnings())
}

// Stalled returns the number of keyspaces whose sealing has stalled. Only the member that is
// responsible for sealing a keyspace counts it and warns of it.
func (s *Sealer) Stalled() int { return len(*s.stalled.Load()) }

// Batch returns the number of incarnations in the largest standing proposal, and the number
// that fit in a proposal.
func (s *Sealer) Batch() (n, limit int) { return int(s.batch.Load()), maxProposed }

// Absent returns the number of failed members whose time of failure must be recorded, and
// the number that fit in the record.
func (s *Sealer) Absent() (n, limit int) { return int(s.absent.count.Load()), maxAbsences }

// Run periodically garbage-collects the incarnations of stopped nodes, until ctx is
// done or the node starts to leave or stop.
func (s *Sealer) Run(ctx context.Context) {
	orphaned := make(orphans)
	checkOrphans := every(min(orphanCheckInterval, s.cfg.ReapAfter/4))
	step, sweep := every(s.cfg.SealAfter/4), every(s.cfg.SealAfter)
	forget := every(max(s.cfg.RetireAfter/30, s.cfg.SealAfter))
	for wait.Sleep(ctx, pulse.Until(time.Now(), min(sealInterval, s.cfg.SealAfter))) == nil && !s.cfg.Draining() {
		now := s.cfg.Now()
		if checkOrphans() {
			s.closeOrphans(now, orphaned)
		}
		if forget() {
			s.forgetOwners(now)
		}
		err := s.absent.step(ctx, now)
		if step() {
			err = errors.Join(err, s.step(ctx, now))
		}
		if sweep() {
			err = errors.Join(err, s.sweep(ctx))
		}
		if err != nil && ctx.Err() == nil {
			s.cfg.Logger.Debug("failed to garbage-collect the metadata of stopped nodes; will retry", "err", err)
		}
	}
}

// every returns a function that reports true at most once per interval, starting an
// interval from now.
func every(interval time.Duration) func() bool {
	last := time.Now()
	return func() bool {
		if time.Since(last) < interval {
			return false
		}
		last = time.Now()
		return true
	}
}

// step advances sealing once for every local replica.
func (s *Sealer) step(ctx context.Context, now time.Time) error {
	local := s.cfg.Replicas.All()
	view := s.cfg.Directory.View()
	c := cluster{members: view.Monitored, level: view.Level(), limit: s.retirable(now)}
	for _, m := range c.members {
		if m.Belongs() {
			c.size, c.limit = c.size+1, min(c.limit, m.Inc)
		}
	}
	var (
		err     error
		stalled []problem.Problem
		batch   int
	)
	rounds := make(map[string]*round, len(local))
	for _, r := range local {
		// A replica vouches only for a complete set of writes that it has compared with a peer's.
		canVouch := r.Complete() && r.Status().Evidence != knowledge.None
		if !canVouch || r.Leaving() || r.Gone() {
			continue
		}
		id := r.ID.String()
		if rounds[id] = s.rounds[id]; rounds[id] == nil {
			rounds[id] = new(round)
		}
		err = errors.Join(err, s.advance(ctx, now, r, rounds[id], c))
		batch = max(batch, rounds[id].batch)
		if rounds[id].overdue(time.Now()) > s.stallAfter() && r.Keyspace.Chosen() {
			stalled = append(stalled, s.stalledProblem(ctx, r, rounds[id], c))
		}
	}
	s.rounds = rounds
	s.stalled.Store(&stalled)
	s.batch.Store(int64(batch))
	if c.level >= protocol.SealProposals {
		local = nil
	}
	return errors.Join(err, s.survey(ctx, now, local, c.members))
}

// retirable returns the limit below which incarnations are old enough to be forgotten.
//
// It is 0 while a part of the cluster is unaccounted for. Two groups can seal independently, but
// a group that raised its horizon would discard the old writes of the other. It is also 0
// while the cluster itself is younger than the limit. Any older incarnation is then from a
// restored backup, and a surviving node may still return with its writes.
func (s *Sealer) retirable(now time.Time) crdt.Inc {
	if !s.cfg.Replicas.Status(holdings.Members).Verified {
		return 0
	}
	limit := crdt.NewInc(max(now.Add(-s.cfg.RetireAfter).UnixMilli(), 0), 0)
	if members := s.cfg.System.Members; members.Horizon() == 0 && members.OldestWriter() >= limit {
		return 0
	}
	return limit
}

// holdersOf returns the members, including failed ones and this node, that may replicate
// the keyspace of r.
func holdersOf(r *replicas.Replica, members []*peers.Member) (holders []*peers.Member) {
	for _, m := range members {
		if m.Self || m.Belongs() && m.MayHold(r.ID.Name) {
			holders = append(holders, m)
		}
	}
	return holders
}

// forgetOwners forgets the state and node name of old incarnations that no local replica
// refers to.
func (s *Sealer) forgetOwners(now time.Time) {
	local := s.cfg.Replicas.Keyspaces()
	s.cfg.Env.Owners.Forget(s.retirable(now), func(inc crdt.Inc) bool {
		return slices.ContainsFunc(local, func(ks *keyspace.Keyspace) bool { return ks.HasWriter(inc) })
	})
}

// sweep deletes the records of removed keyspaces, and the acceptances of proposals that no
// longer stand. Only one designated node of the cluster does so.
func (s *Sealer) sweep(ctx context.Context) error {
	ks := s.cfg.System.Seals
	if !ks.Chosen() {
		return nil
	}
	var obsolete []client.Change
	standing := make(map[string]hex64) // by keyspace ID; a proposal is listed before its acceptances
	for e, err := range ks.List(ctx, "", nil) {
		if err != nil {
			return err
		}
		key, proposed := strings.CutPrefix(e.Key, proposalsPrefix)
		id, _, ofNode := strings.Cut(key, "/")
		switch {
		case ofNode && !proposed: // a survey, which is ephemeral
		case s.removed(id), ofNode && standing[id] != digestOf(e.Value):
			obsolete = append(obsolete, client.Change{Verb: client.VerbDelete, Key: e.Key})
		case proposed && !ofNode:
			standing[id] = digestOf(e.Value)
		}
	}
	for batch := range slices.Chunk(obsolete, sweepBatch) {
		if _, err := ks.Update(ctx, batch, nil); err != nil {
			return fmt.Errorf("delete obsolete sealing records: %w", err)
		}
	}
	return nil
}

// removed reports whether the keyspace with the given ID has been removed.
func (s *Sealer) removed(text string) bool {
	id, err := system.ParseID(text)
	if err != nil || holdings.IsSystem(id.Name) {
		return false
	}
	l, exists := s.cfg.Replicas.Life(id.Name)
	return l.Generation > id.Gen || l.Generation == id.Gen && !exists && l.Removed
}
