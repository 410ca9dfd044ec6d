package system

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/consulmount"
)

// linksPrefix starts the key of a link. Older versions read the key as a setting of the registry
// itself, which they never look up.
const linksPrefix = consulmount.LinkKey

// A Link records that values were copied between the key X of the keyspace Copy and the key Prefix+X of
// the keyspace Origin, so that an erasure in one keyspace can name the other. It outlives both keyspaces,
// like their entries in the registry. Package describe reads the fields origin, prefix and at.
type Link struct {
	Origin string `json:"origin"`
	Prefix string `json:"prefix,omitempty"` // a prefix of Consul's keys; empty if Copy was restored from Origin
	Copy   string `json:"copy"`
	// The copies are the values of Copy that were written from Since to At. A record without At has the
	// time of its own write. If it lacks Since too, the copying has only begun.
	Since time.Time `json:"since,omitzero"`
	At    time.Time `json:"at,omitzero"`
	// Destroyed is set once one of the two keyspaces is removed and erased. The link then applies only to
	// the erasures of that keyspace, and not to a later one with the same name.
	Destroyed *Generation `json:"destroyed,omitempty"`
	// State is the state of the mount, if the link stands for one.
	State consulmount.State `json:"-"`
}

// LinkOf returns the link between the two keyspaces of a mount.
func LinkOf(m consulmount.Mount) Link {
	return Link{Origin: m.Strong, Prefix: m.Prefix, Copy: m.Keyspace, State: m.State}
}

// Wrote reports whether a value of l.Copy that was written at t dates from the copying.
func (l Link) Wrote(t time.Time) bool { return !t.Before(l.Since) && !t.After(l.At) }

func (l Link) key() string { return linksPrefix + l.Copy + "/" + l.Origin + "/" + l.Prefix }

// PutLink records that values are being copied between the keyspaces of l.
func (r *Registry) PutLink(ctx context.Context, l Link) error {
	if err := PutJSON(ctx, r.ks, l.key(), l, nil); err != nil {
		return fmt.Errorf("record that keyspace %s has copies of the keys of %s: %w", l.Copy, l.Origin, err)
	}
	return nil
}

// EndLinks records that g, the last keyspace with its name, is destroyed.
func (r *Registry) EndLinks(ctx context.Context, g Generation) error {
	for _, l := range r.Links(g.Name) {
		if l.Destroyed != nil {
			continue
		}
		l.Destroyed = &g
		if err := r.PutLink(ctx, l); err != nil {
			return err
		}
	}
	return nil
}

// ConsulMoves returns client.KeyspaceInfo.ConsulMoves and ConsulMounts for a strong keyspace.
func (r *Registry) ConsulMoves(strong string) (moves, mounts map[string]string) {
	add := func(m map[string]string, l Link) map[string]string {
		if m == nil {
			m = make(map[string]string)
		}
		m[l.Prefix] = l.Copy
		return m
	}
	for _, l := range r.Links(strong) {
		if l.Origin != strong || l.Prefix == "" {
			continue
		}
		moves = add(moves, l)
		if (consulmount.Mount{State: l.State}).Routes() {
			mounts = add(mounts, l)
		}
	}
	return moves, mounts
}

// Links returns the links that involve a keyspace, including those of the mounts. It skips
// malformed records.
func (r *Registry) Links(keyspace string) (links []Link) {
	add := func(l Link, e *client.Entry) {
		if l.Origin != keyspace && l.Copy != keyspace {
			return
		}
		if l.At.IsZero() {
			l.At = e.Modified
		}
		i := slices.IndexFunc(links, func(old Link) bool { return old.key() == l.key() })
		if i < 0 {
			links = append(links, l)
			return
		}
		if links[i].At.After(l.At) {
			l.At = links[i].At
		}
		links[i] = l
	}
	for e, err := range r.ks.List(context.Background(), linksPrefix, nil) {
		var l Link
		if err != nil || json.Unmarshal(e.Value, &l) != nil {
			continue
		}
		if l.Since.IsZero() && l.At.IsZero() {
			l.Since = e.Modified
		}
		add(l, &e)
	}
	for e, err := range r.ks.List(context.Background(), consulmount.MountKey, nil) {
		var m consulmount.Mount
		if err == nil && json.Unmarshal(e.Value, &m) == nil {
			add(LinkOf(m), &e)
		}
	}
	return links
}
