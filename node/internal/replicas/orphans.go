package replicas

import (
	"context"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/system"
)

// A setting that the removal of its keyspace has retained or missed survives as an *orphan*. To avoid duplicate
// work, only one designated node deletes orphans. Those that it misses waste space, but have no effect.

// orphanSweepInterval is also the time that the record of a removal has to arrive.
const orphanSweepInterval = time.Minute

// orphans is the state of [Set.SweepOrphans], which only the node's tick calls.
type orphans struct {
	nextSweep time.Time
	unneeded  []holdings.ID // found by the last sweep
}

// SweepOrphans deletes the settings of the removed keyspaces that two sweeps in a row have found to be
// unrestorable. A restore applies the others; see [system.Registry.LateSettings].
func (s *Set) SweepOrphans(ctx context.Context, now time.Time) {
	o := &s.orphans
	if now.Before(o.nextSweep) {
		return
	}
	earlier := o.unneeded
	o.nextSweep, o.unneeded = now.Add(orphanSweepInterval), nil
	if !s.cfg.System.Registry.Chosen() {
		return
	}
	for _, id := range s.cfg.Registry.Configured(ctx) {
		life, _ := s.Life(id.Name)
		if id.Gen >= life.Generation || s.cfg.Registry.Removal(system.Generation{Name: id.Name, Mode: client.ModeEventual, Number: id.Gen}) != nil {
			continue
		}
		o.unneeded = append(o.unneeded, id)
		if !slices.Contains(earlier, id) {
			continue
		}
		if err := s.cfg.Registry.DeleteSettings(id); err != nil {
			s.log.Debug("failed to delete the settings of a removed keyspace", "keyspace", id.Name, "err", err)
		}
	}
}

// deleteOrphanedMount deletes the Consul prefix of a removed keyspace at once, because it would route requests.
func (s *Set) deleteOrphanedMount(ctx context.Context, id holdings.ID) {
	if !s.cfg.System.Registry.Chosen() {
		return
	}
	if err := s.cfg.Registry.DeleteMount(ctx, id); err != nil {
		s.log.Debug("failed to delete the Consul prefix of a removed keyspace", "keyspace", id.Name, "err", err)
	}
}
