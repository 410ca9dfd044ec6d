package describe

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/format/display"
)

// A Mount says that the eventual keyspace Keyspace has the Consul keys under Prefix of the keyspace
// Strong.
type Mount struct {
	Keyspace string `json:"keyspace"`
	Strong   string `json:"strong,omitempty"` // empty if the reader was not allowed to find out
	Prefix   string `json:"prefix"`
}

// Moved returns the mounts that the fences of a strong keyspace record.
func Moved(strong string, fences bulk.Fences) (mounts []Mount) {
	for _, f := range fences {
		if f.Keyspace != "" && f.Phase != consulmount.InStrong {
			mounts = append(mounts, Mount{Keyspace: f.Keyspace, Strong: strong, Prefix: f.Prefix})
		}
	}
	return mounts
}

// MovedWithoutFence returns the mounts that the strong keyspace t has no record of. It omits those
// under whose prefix t has keys, because a repair does not write the keys under a saved mount.
func MovedWithoutFence(ctx context.Context, t *bulk.Target) (mounts []Mount, err error) {
	for _, m := range t.Unfenced(ctx) {
		occupied, err := t.HasKeys(ctx, m.Prefix)
		if err != nil {
			return nil, err
		}
		if !occupied {
			mounts = append(mounts, Mount{Keyspace: m.Keyspace, Strong: m.Strong, Prefix: m.Prefix})
		}
	}
	return mounts, nil
}

// Served returns the mount of an eventual keyspace, if it has one.
func Served(ctx context.Context, c *bulk.Conn, info *client.KeyspaceInfo) ([]Mount, error) {
	if info.ConsulPrefix == "" {
		return nil, nil
	}
	strong, err := StrongOf(ctx, c, info.Name)
	return []Mount{{Keyspace: info.Name, Strong: strong, Prefix: info.ConsulPrefix}}, err
}

// StrongOf returns the strong keyspace whose prefix an eventual keyspace serves. It reads the registry,
// which needs no server, and so returns "" to a client that is not an administrator.
func StrongOf(ctx context.Context, c *bulk.Conn, eventual string) (string, error) {
	recorded, err := recordedMounts(ctx, c, eventual)
	for _, m := range recorded {
		if m.Keyspace == eventual && m.Routes() {
			return m.Strong, nil
		}
	}
	return "", err
}

// Returned returns the mount of which the keyspace t is the frozen copy. It returns false for any
// other keyspace, and to a client that may not read the registry.
func Returned(ctx context.Context, t *bulk.Target) (mount Mount, ok bool, err error) {
	if !t.Settings.Frozen {
		return Mount{}, false, nil
	}
	recorded, err := recordedMounts(ctx, t.Conn, t.Name())
	for _, m := range recorded {
		if m.Keyspace == t.Name() && m.State == consulmount.Returned {
			return Mount{Keyspace: m.Keyspace, Strong: m.Strong, Prefix: m.Prefix}, true, nil
		}
	}
	return Mount{}, false, err
}

// ReturnedSince is like [Returned], but also finds a prefix whose copy has been thawed, if the prefix
// has moved back after since.
func ReturnedSince(ctx context.Context, t *bulk.Target, since time.Time) (mount Mount, ok bool, err error) {
	if mount, ok, err = Returned(ctx, t); ok || err != nil {
		return mount, ok, err
	}
	type link struct {
		Origin string    `json:"origin"`
		Prefix string    `json:"prefix"`
		At     time.Time `json:"at"`
	}
	links, err := readRegistry[link](ctx, t.Conn, consulmount.LinkKey+t.Name()+"/")
	links = slices.DeleteFunc(links, func(l link) bool { return l.Prefix == "" || !l.At.After(since) })
	if len(links) == 0 {
		return Mount{}, false, err
	}
	first := slices.MinFunc(links, func(a, b link) int { return a.At.Compare(b.At) })
	return Mount{Keyspace: t.Name(), Strong: first.Origin, Prefix: first.Prefix}, true, nil
}

// InheritedFences returns the fences that an absent strong keyspace would get at its creation. A client
// that may not read the registry gets none.
func InheritedFences(ctx context.Context, c *bulk.Conn, strong string) (fences bulk.Fences, err error) {
	mounts, err := recordedMounts(ctx, c, "")
	for _, m := range mounts {
		if m.Strong == strong && m.Routes() {
			fences = append(fences, bulk.Fence{Prefix: m.Prefix, Fence: m.InheritedFence()})
		}
	}
	return fences, err
}

// recordedMounts returns the registry's mounts, in any state, of the keyspaces whose names start
// with prefix. A client that may not read them gets none.
func recordedMounts(ctx context.Context, c *bulk.Conn, prefix string) ([]consulmount.Mount, error) {
	return readRegistry[consulmount.Mount](ctx, c, consulmount.MountKey+prefix)
}

// readRegistry returns the records whose keys start with prefix, or none if the client may not read them.
func readRegistry[T any](ctx context.Context, c *bulk.Conn, prefix string) (records []T, err error) {
	for e, err := range client.NewKeyspace(c, consulmount.Registry).List(ctx, prefix, nil) {
		if errors.Is(err, client.ErrDenied) || errors.Is(err, client.ErrNotFound) {
			break
		}
		var record T
		if err == nil {
			err = json.Unmarshal(e.Value, &record)
		}
		if err != nil {
			return nil, fmt.Errorf("read the Consul prefix: %w", err)
		}
		records = append(records, record)
	}
	return records, nil
}

// CheckUnmoved fails if a Consul prefix has moved to an eventual keyspace since the node listed all
// keyspaces before. A file that was written meanwhile may have that prefix's keys in neither keyspace.
// It warns about a prefix whose keyspace is not among the saved ones, of which the node may not know.
func CheckUnmoved(ctx context.Context, c *bulk.Conn, before, saved []client.KeyspaceInfo) error {
	strong := slices.DeleteFunc(slices.Clone(saved), func(info client.KeyspaceInfo) bool { return info.Mode != client.StrongMode })
	if len(strong) == 0 {
		return nil
	}
	now, err := c.Keyspaces(ctx)
	if err != nil {
		return err
	}
	for _, info := range now {
		unchanged := func(old client.KeyspaceInfo) bool {
			return old.Name == info.Name && old.ConsulPrefix == info.ConsulPrefix
		}
		if info.ConsulPrefix != "" && !slices.ContainsFunc(before, unchanged) {
			return fmt.Errorf("%w: the Consul prefix %q has moved to keyspace %s meanwhile, so its keys may be missing; repeat the command", client.ErrConflict, info.ConsulPrefix, info.Name)
		}
	}
	for _, info := range strong {
		fences, err := c.LocalFences(ctx, info.Name)
		if err != nil { // the file is still worth having
			c.Notef("warning: cannot check whether a Consul prefix of %s has moved meanwhile: %s", info.Name, display.Printable(err.Error()))
		}
		for _, m := range Moved(info.Name, fences) {
			if !slices.ContainsFunc(saved, func(s client.KeyspaceInfo) bool { return s.Name == m.Keyspace }) {
				c.Notef("warning: the file lacks the keys of %s under %q, because they are in keyspace %s; save that keyspace too", m.Strong, m.Prefix, m.Keyspace)
			}
		}
	}
	return nil
}

// MaybeMoved returns the prefixes that may have been outside the strong keyspace t at a time. If its
// history does not reach that far, these are the prefixes of all recorded moves.
func MaybeMoved(ctx context.Context, t *bulk.Target, at time.Time) (mounts []Mount, err error) {
	fences, err := t.FencesAt(ctx, client.Past{At: at})
	if err == nil {
		return Moved(t.Name(), fences), nil
	}
	// The history is too short, or the node too old, or the time in its future, or its keeper down.
	info, err := t.Keyspace.Info(ctx)
	if err != nil && !errors.Is(err, client.ErrDenied) { // the client may have permission for only some keys
		return nil, err
	}
	for _, prefix := range slices.Sorted(maps.Keys(info.ConsulMoves)) {
		mounts = append(mounts, Mount{Keyspace: info.ConsulMoves[prefix], Strong: t.Name(), Prefix: prefix})
	}
	if len(mounts) > 0 {
		return mounts, nil
	}
	recorded, err := recordedMounts(ctx, t.Conn, "") // a node of version 0.5 tells only administrators
	for _, m := range recorded {
		if m.Strong == t.Name() {
			mounts = append(mounts, Mount{Keyspace: m.Keyspace, Strong: m.Strong, Prefix: m.Prefix})
		}
	}
	return mounts, err
}
