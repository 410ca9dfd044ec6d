package system

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/report"
)

// A Registry is a node's replica of the keyspace registry. It is safe for concurrent use.
type Registry struct {
	ks    *keyspace.Keyspace
	drops *report.Drops
	level func() int

	mu       sync.Mutex          // protects erasures
	erasures map[string]*Erasure // the last result of Erasures, by registry key
}

// NewRegistry returns the keyspace registry that is stored in ks. Settings that this
// version cannot parse are counted in drops. level returns the protocol level that all members support.
func NewRegistry(ks *keyspace.Keyspace, drops *report.Drops, level func() int) *Registry {
	return &Registry{ks: ks, drops: drops, level: level}
}

// Read returns the registry entry of a keyspace in two forms, because an entry can have
// several concurrently written values. The result merged combines all of them. The
// result visible is the value with the latest timestamp, which is what a plain Get or a
// watch reports. The two differ if an outdated value has the latest timestamp.
func (r *Registry) Read(ctx context.Context, name string) (merged, visible holdings.Life, err error) {
	e, err := r.ks.Get(ctx, name, &client.GetOptions{Siblings: true})
	if err != nil {
		return merged, visible, err
	}
	return mergeEntry(e)
}

func mergeEntry(e client.Entry) (merged, visible holdings.Life, err error) {
	err = json.Unmarshal(e.Value, &visible)
	merged = visible
	for _, sibling := range e.Siblings {
		var other holdings.Life
		if json.Unmarshal(sibling.Value, &other) == nil {
			merged = merged.Merge(other)
		}
	}
	return merged, visible, err
}

// Write replaces the entry of a keyspace. It overwrites all concurrent values of the
// entry that this node has received.
func (r *Registry) Write(name string, l holdings.Life) error {
	if err := PutJSON(context.Background(), r.ks, name, l, nil); err != nil {
		return fmt.Errorf("write the entry of keyspace %s in the keyspace registry: %w", name, err)
	}
	return nil
}

// Each calls f with the merged entry of every keyspace, in name order. It skips
// malformed entries.
func (r *Registry) Each(f func(name string, l holdings.Life)) {
	ctx := context.Background()
	for e, err := range r.ks.List(ctx, "", &client.ListOptions{KeysOnly: true}) {
		if err != nil {
			return // unreachable: List fails only when its context is done
		}
		if l, _, err := r.Read(ctx, e.Key); err == nil && IsListed(e.Key) {
			f(e.Key, l)
		}
	}
}
