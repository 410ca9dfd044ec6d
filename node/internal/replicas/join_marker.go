package replicas

import (
	"strings"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/system"
	"github.com/meshkv/meshkv/storage"
)

// joinMarkerSuffix turns a keyspace ID into the name of its join marker.
//
// A join marker is an empty keyspace in the store. Its presence records that the
// initial sync of a replica has not finished. Markers need no extra fsync, because the
// store commits changes in order. A marker is therefore on disk no later than the
// replica's first write, and is removed from disk only once the data of the initial
// sync is there.
//
// The marker's name is not a valid keyspace ID, so versions 0.1.0 and 0.2.0 ignore it.
// A marker that outlives a downgrade only makes the replica sync with a peer once more.
const joinMarkerSuffix = "#joining"

// setJoinMarker adds or removes the marker in the store that records that a replica's
// initial sync is unfinished. It does not wait for the disk. The caller holds s.mu.
func (s *Set) setJoinMarker(id holdings.ID, joining bool) {
	w := s.cfg.Env.Writer
	if w == nil || s.joinMarkers[id] == joining {
		return
	}
	// These calls fail only if the writer has stopped, and then nothing else is stored either.
	name := id.String() + joinMarkerSuffix
	if joining {
		s.joinMarkers[id] = true
		// The store creates a keyspace on its first change. An empty clock entry is a
		// change that adds no data.
		_, _ = w.Append(name, &crdt.Changes{Clock: []crdt.Inc{s.cfg.Env.Writing()}}, new(crdt.Clock))
	} else {
		delete(s.joinMarkers, id)
		_, _ = w.Drop(name)
	}
}

// loadJoinMarkers reads from the store's contents which replicas are marked as having
// an unfinished initial sync. It removes the markers of replicas that have no stored
// data. The caller holds s.mu.
func (s *Set) loadJoinMarkers(states map[string]storage.KeyspaceState) {
	for name := range states {
		text, isMarker := strings.CutSuffix(name, joinMarkerSuffix)
		id, err := system.ParseID(text)
		if !isMarker || err != nil {
			continue
		}
		s.joinMarkers[id] = true
		if _, stored := states[text]; !stored {
			s.setJoinMarker(id, false)
		}
	}
}
