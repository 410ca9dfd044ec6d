//go:build linux

package plans

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// presenceSpace is an eventual keyspace with only ephemeral data, which no repair covers.
const presenceSpace = "presence"

// watchedMaps keeps a client.Map of every keyspace of the features on each host. A map must catch
// up with its node after every step, and must report itself as stale while its node is cut off.
func (r *faultRun) watchedMaps() *feature {
	type mapID struct {
		host     *host
		keyspace string
	}
	open := make(map[mapID]*client.Map) // only the test's goroutine uses it
	revocations := make(map[mapID]int)  // of the map's node, when the map was last up to date
	// needsOpening reports whether a map is missing, or has ended for a valid reason.
	needsOpening := func(id mapID) bool {
		if open[id] == nil {
			return true
		}
		err, revoked := open[id].Err(), id.host.node.revocations > revocations[id]
		return errors.Is(err, client.ErrNoKeyspace) || revoked && errors.Is(err, client.ErrDenied)
	}
	return &feature{
		name: "watched-maps",
		setUp: func() {
			r.t.Cleanup(func() {
				for _, m := range open {
					m.Close()
				}
			})
		},
		audit: func(ctx context.Context) error {
			for _, h := range r.hosts {
				for _, name := range r.featureSpaces().With(stateSpace) {
					id, ks := mapID{h, name}, client.NewKeyspace(h.conn, name)
					if needsOpening(id) {
						open[id] = client.NewMap(ks, "", nil)
					}
					if err := compareMap(ctx, open[id], ks); err != nil {
						return fmt.Errorf("the map of %s on %s: %w", name, h.node, err)
					}
					revocations[id] = h.node.revocations
				}
			}
			return nil
		},
		judgeCutOff: func(at *host) error {
			for id, m := range open {
				if id.host != at || id.keyspace == stateSpace { // the node may be the only voter
					continue
				}
				if _, stale := m.Stale(); !stale {
					return fmt.Errorf("the map of %s is not stale", id.keyspace)
				}
			}
			return nil
		},
	}
}

// compareMap returns an error unless m is up to date, and has the entries that ks lists.
func compareMap(ctx context.Context, m *client.Map, ks client.Keyspace) error {
	got, want := make(map[string]string), make(map[string]string)
	for e, err := range ks.List(ctx, "", nil) {
		if err != nil {
			return err
		}
		want[e.Key] = string(e.Value)
	}
	for e := range m.Range("") {
		got[e.Key] = string(e.Value)
	}
	switch since, stale := m.Stale(); {
	case wait.Closed(m.Done()):
		return fmt.Errorf("it has ended: %w", m.Err())
	case stale:
		return fmt.Errorf("it has been stale since %v", since)
	case !maps.Equal(got, want):
		return wrongValue{fmt.Errorf("it has %q, want %q", got, want)}
	}
	return nil
}

// sharedElements has each agent process add the same ephemeral element to a set, once. The element
// must exist for as long as any of those processes runs.
func (r *faultRun) sharedElements() *feature {
	const element = "in-use"
	var added sync.Map // its keys are the IDs of the processes
	hasAdded := func(n *managedNode) bool {
		_, ok := added.Load(n.process.Load().pid)
		return ok
	}
	setAt := func(h *host) *client.Set {
		set := client.SetOf(client.NewKeyspace(h.conn, presenceSpace), "shared-elements")
		set.Ephemeral = true
		return set
	}
	return &feature{
		name: "shared-elements",
		act: func(ctx context.Context, h *host) {
			if hasAdded(h.node) || h.node.partial { // a forwarded element would belong to another node
				return
			}
			ctx, cancel := context.WithTimeout(ctx, requestTimeout)
			defer cancel()
			pid := h.node.process.Load().pid
			if _, err := setAt(h).Add(ctx, element); err == nil {
				added.Store(pid, true)
			}
		},
		judge: func(ctx context.Context, at *host, connected []*managedNode) error {
			i := slices.IndexFunc(connected, hasAdded)
			if i < 0 {
				return nil
			}
			exists, err := setAt(at).Has(ctx, element)
			if err == nil && !exists {
				return wrongValue{fmt.Errorf("the set lacks the element that %s has added", connected[i])}
			}
			return err
		},
	}
}
