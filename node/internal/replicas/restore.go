package replicas

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/node/internal/system"
	"github.com/meshkv/meshkv/storage"
)

// Restore fills the set at startup with the system keyspaces and the stored replicas.
// The map states holds the contents of the store by keyspace ID. Restore calls
// resumeMirror to open each stored mirror (read-only replica of a strong keyspace); a
// nil result means that the mirror is obsolete.
//
// Restore drops obsolete replicas, such as those of keyspaces that were removed or left
// just before a crash. It returns functions that wait for these deletions. Once the
// store's writer runs, the caller must pass them to [Set.AwaitDropsInBackground].
func (s *Set) Restore(
	states map[string]storage.KeyspaceState,
	resumeMirror func(now time.Time, id holdings.ID, st storage.KeyspaceState) *keyspace.Keyspace,
) (awaitDrops []func(context.Context) error, err error) {
	sel, err := loadSelection(s.cfg.DataDir, s.cfg.Keyspaces)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", report.ErrDataDir, err)
	}
	provisional, err := readProvisional(s.cfg.DataDir)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", report.ErrDataDir, err)
	}
	provisional = slices.DeleteFunc(provisional, func(id holdings.ID) bool { _, stored := states[id.String()]; return !stored })

	now := s.cfg.Started
	s.mu.Lock()
	defer s.mu.Unlock()
	s.selection = sel
	s.loadJoinMarkers(states)
	_, ranBefore := states[holdings.Members]
	if !ranBefore {
		s.setJoinMarker(newcomerMarker, true)
	}
	s.view.newcomer.Store(!ranBefore || s.joinMarkers[newcomerMarker])
	s.view.seeking.Store(s.Newcomer() && !s.cfg.Seeds.None())
	s.view.seekingInRecord = s.Seeking()
	s.state = holdings.New(system.MaxKeyspaces, sel.wishes(), provisional)
	for _, ks := range s.cfg.System.All() {
		s.apply(now, holdings.Adopt{ID: holdings.ID{Name: ks.Name()}}, ks)
	}
	s.cfg.Registry.Each(func(name string, l holdings.Life) {
		// If claimed writes have yet to move to generation l, leave the entry to WatchRegistry.
		unmoved := func(c system.Claim) bool {
			_, stored := states[c.ID.String()]
			return stored && c.ID.Gen < l.Generation
		}
		if !slices.ContainsFunc(s.cfg.Registry.Claims(context.Background(), name), unmoved) {
			s.apply(now, holdings.Recall{Name: name, Life: l}, nil)
		}
	})

	newest := make(map[string]uint64) // the highest stored generation of each name
	for text := range states {
		if id, err := system.ParseID(text); err == nil {
			newest[id.Name] = max(newest[id.Name], id.Gen)
		}
	}
	for text, st := range states {
		id, err := system.ParseID(text)
		if err != nil || holdings.IsSystem(id.Name) {
			continue
		}
		mirror := system.IsMirror(id.Name)
		known, _ := s.Life(id.Name)
		current := id.Gen == newest[id.Name] && (id.Gen >= known.Generation || slices.Contains(provisional, id))
		var ks *keyspace.Keyspace
		if mirror {
			ks = resumeMirror(now, id, st)
		} else if current && !slices.Contains(s.Wishes().Without, id.Name) {
			ks = keyspace.Open(text, s.cfg.Env, st, now)
		}
		if ks == nil {
			removed := !mirror && !current
			if !removed {
				st = storage.KeyspaceState{} // nothing will read it
			}
			awaitDrops = append(awaitDrops, s.drop(id, keyspace.Open(text, s.cfg.Env, st, now), removed))
			s.setJoinMarker(id, false)
			continue
		}
		if !mirror && !s.Wants(id.Name) {
			s.log.Warn("keeping a keyspace that is on disk but not in the configuration; the node continues to replicate it", "keyspace", id.Name)
			s.selection.configured = append(slices.Clip(s.selection.configured), id.Name)
			s.apply(now, holdings.Wish{Wishes: s.selection.wishes()}, nil)
		}
		unsynced := mirror && ks.MirrorPosition().Seq == 0 // the node stopped before this read-only replica had received any state
		// A join marker means that the initial sync was interrupted and must resume.
		// Provisional keyspaces, which this node created before it reached its cluster,
		// are exempt: they serve reads even while incomplete, and openReplica resumes
		// their sync.
		unsynced = unsynced || s.joinMarkers[id] && !slices.Contains(provisional, id)
		s.apply(now, holdings.Adopt{ID: id, Joins: unsynced}, ks)
	}
	return awaitDrops, nil
}
