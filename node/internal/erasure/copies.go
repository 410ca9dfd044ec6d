package erasure

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/node/internal/system"
)

// This file finds the copies that an erasure leaves alone. It only names them, because the caller may
// have no permission for their keyspace, and because a copy may be a current value there.

// copyReadTimeout limits the time that a report spends on reading the keys of copies.
const copyReadTimeout = 3 * time.Second

// copies returns the other places that may still have values which x erases.
func (e *Eraser) copies(ctx context.Context, x *system.Erasure) (all []client.ErasureCopy) {
	ctx, cancel := context.WithTimeout(ctx, copyReadTimeout)
	defer cancel()
	if x.Implied && len(e.Restorable(x.Name)) > 0 {
		all = append(all, client.ErasureCopy{Keyspace: x.Name, Reason: client.CopyRemoved})
	}
	address, links := e.linksOf(x.Generation)
	for _, l := range links {
		c, linked := counterpart(l, address, string(x.Key))
		if !linked || l.Destroyed != nil && *l.Destroyed != x.Generation {
			continue
		}
		if c, remains := e.inspect(ctx, c, l); remains && !slices.Contains(all, c) {
			all = append(all, c)
		}
	}
	return all
}

// linksOf returns the name under which clients reach g, and the links of that name.
func (e *Eraser) linksOf(g system.Generation) (address string, links []system.Link) {
	address = g.Name
	_, isEventual := e.cfg.Replicas.Life(g.Name)
	if isEventual && e.cfg.Strong.Exists(g.Name) {
		shadowed := g.Name + client.EventualSuffix
		links = append(links, system.Link{Origin: g.Name, Copy: shadowed})
		if g.Mode == client.ModeEventual {
			address = shadowed
		}
	}
	return address, append(links, e.cfg.Registry.Links(address)...)
}

// counterpart returns what corresponds to a key of keyspace on the other side of l. An empty key stands
// for all keys. Current is set if that side is the copy; see inspect.
func counterpart(l system.Link, keyspace, key string) (c client.ErasureCopy, linked bool) {
	switch {
	case l.Prefix != "":
		c.Reason = client.CopyConsulPrefix
	case l.Copy == l.Origin+client.EventualSuffix:
		c.Reason = client.CopyShadowed
	default:
		c.Reason = client.CopyRestored
	}
	c.Keyspace, c.Key = l.Origin, key
	if keyspace == l.Origin {
		c.Keyspace, c.Current = l.Copy, true
	}
	mount := consulmount.Mount{Prefix: l.Prefix}
	switch {
	case key == "" || l.Prefix == "":
		return c, true
	case keyspace == l.Copy:
		pair, isConsulKey := mount.Pair(&client.Entry{Key: key})
		c.Key = pair.Key
		return c, isConsulKey
	case strings.HasPrefix(key, l.Prefix):
		c.Key = mount.Stored(key)
		return c, true
	}
	return c, false
}

// inspect completes c, and reports whether it may still have values that l has copied. It keeps c.Current,
// which makes the CLI advise a deletion, only if the current values are known to be those copies.
func (e *Eraser) inspect(ctx context.Context, c client.ErasureCopy, l system.Link) (_ client.ErasureCopy, remains bool) {
	g, removed, err := e.Current(c.Keyspace)
	if err != nil { // the name has never had a keyspace
		return c, false
	}
	if removed && c.Key == "" {
		return client.ErasureCopy{Keyspace: g.Name, Reason: client.CopyRemoved}, len(e.Restorable(g.Name)) > 0
	}
	var last *system.Erasure // the last erasure of c since the values were copied
	for _, x := range e.cfg.Registry.Erasures() {
		sameSubject := x.Generation == g && string(x.Key) == c.Key
		if !x.At.Before(l.At) && (sameSubject || x.Destroys(g) && !x.Implied) {
			last = x
		}
	}
	shadowed := c.Reason == client.CopyShadowed // such a keyspace accepts no writes
	if c.Key == "" {
		c.Current = c.Current && (shadowed || l.State == consulmount.Returned)
		return c, c.Current || last == nil
	}

	var entry client.Entry
	err = client.ErrNotFound
	if !removed {
		entry, err = client.NewKeyspace(e.cfg.Router, c.Keyspace).Get(ctx, c.Key, nil)
	}
	copied := err == nil && l.Wrote(entry.Modified) && !e.routesPrefix(c.Keyspace)
	c.Current = c.Current && (copied || shadowed && !errors.Is(err, client.ErrNotFound))
	if c.Current && g.Mode == client.ModeEventual {
		settings, err := e.cfg.Replicas.Settings(ctx, g.Name)
		c.Frozen = err == nil && settings.Frozen
	}
	erased := last != nil && (!last.Live || err == nil && spares(last, entry.Version))
	return c, c.Current || !erased
}

// routesPrefix reports whether a keyspace has the current values of a Consul prefix.
func (e *Eraser) routesPrefix(keyspace string) bool {
	return slices.ContainsFunc(e.cfg.Registry.Links(keyspace), func(l system.Link) bool {
		return l.Copy == keyspace && consulmount.Mount{State: l.State}.Routes()
	})
}

// spares reports whether v is the version that was current when x began.
func spares(x *system.Erasure, v client.Version) bool {
	if x.Mode == client.ModeStrong {
		return v.Seq == x.Below
	}
	return crdt.Dots(x.Kept).Contains(crdt.Dot{Inc: crdt.Inc(v.Inc), Seq: v.Seq})
}

// Restorable returns the removed keyspaces with the given name whose copies the nodes keep, newest first.
func (e *Eraser) Restorable(name string) (all []system.Generation) {
	erasures := e.cfg.Registry.Erasures()
	for _, r := range e.cfg.Registry.Removals(name) {
		g := system.GenerationOf(&r)
		if e.cfg.IsRemoved(g) && !slices.ContainsFunc(erasures, func(x *system.Erasure) bool { return x.Destroys(g) }) {
			all = append(all, g)
		}
	}
	return all
}
