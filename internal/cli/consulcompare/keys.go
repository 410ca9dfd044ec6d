package consulcompare

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/endpoint/consulbridge/consulclient"
	"github.com/meshkv/meshkv/internal/format/display"
)

// A keyDiff says how the keys of a destination differ from those of a source.
type keyDiff struct {
	missing, changed []consulclient.Pair // as in the source
	extra            []string
	equal            int
}

func diffKeys(source, destination []consulclient.Pair) (d keyDiff) {
	rest := make(map[string]consulclient.Pair, len(destination))
	for _, p := range destination {
		rest[p.Key] = p
	}
	for _, p := range source {
		switch other, found := rest[p.Key]; {
		case !found:
			d.missing = append(d.missing, p)
		case other.Flags != p.Flags || !bytes.Equal(other.Value, p.Value):
			d.changed = append(d.changed, p)
		default:
			d.equal++
		}
		delete(rest, p.Key)
	}
	d.extra = slices.Sorted(maps.Keys(rest))
	return d
}

func readKeys(ctx context.Context, c *consulclient.Client, prefix string) ([]consulclient.Pair, error) {
	pairs, err := c.Keys(ctx, prefix)
	if err != nil {
		return nil, fmt.Errorf("read the keys under %q at %s: %w", prefix, c.Addr(), err)
	}
	return pairs, nil
}

func heldLocks(pairs []consulclient.Pair) (keys []string) {
	for _, p := range pairs {
		if p.Session != "" {
			keys = append(keys, p.Key)
		}
	}
	return keys
}

// AddKeys compares the keys with a prefix, and names the locks among them. A lock that is held in both
// systems is a difference.
func (r *Report) AddKeys(ctx context.Context, consul, meshkv *consulclient.Client, prefix string) error {
	if _, err := meshkv.Verify(ctx); !errors.Is(err, consulclient.ErrNotConsul) {
		return fmt.Errorf("check the meshkv endpoint at %s: %w", meshkv.Addr(), cmp.Or(err, errors.New("it is a Consul agent; pass the address in the agent's --consul")))
	}
	theirs, err := readKeys(ctx, consul, prefix)
	if err != nil {
		return err
	}
	ours, err := readKeys(ctx, meshkv, prefix)
	if err != nil {
		return err
	}
	d := diffKeys(theirs, ours)
	add := func(key, reason string) {
		r.Differences = append(r.Differences, Difference{Kind: "key", Name: key, Reason: reason})
	}
	for _, p := range d.missing {
		add(p.Key, "only in Consul")
	}
	for _, p := range d.changed {
		add(p.Key, "the value or the flags differ")
	}
	for _, key := range d.extra {
		add(key, "only in meshkv")
	}
	held := heldLocks(ours)
	for _, key := range heldLocks(theirs) {
		if slices.Contains(held, key) {
			add(key, "the lock has a holder in each system")
		}
	}
	if len(theirs)+len(ours) == 0 {
		r.Notes = append(r.Notes, fmt.Sprintf("neither system has a key under %q", prefix))
	}
	r.Keys = d.equal + len(d.changed)
	r.noteLocks(theirs)
	return nil
}

// NoteKeys names Consul's top-level keys, and the locks that are held there. A failure is a note too.
func (r *Report) NoteKeys(ctx context.Context, consul *consulclient.Client) {
	names, err := consul.TopLevelKeys(ctx)
	if len(names) > 0 {
		r.Notes = append(r.Notes, "keys are compared only with --prefix; Consul has "+list(names))
		var pairs []consulclient.Pair // only a listing with all values shows the holders
		pairs, err = consul.Keys(ctx, "")
		r.noteLocks(pairs)
	}
	if err != nil {
		r.Notes = append(r.Notes, fmt.Sprintf(`Consul's keys and locks are not listed, which needs read permission on key_prefix "": %v`, err))
	}
}

func (r *Report) noteLocks(pairs []consulclient.Pair) {
	for _, key := range heldLocks(pairs) {
		r.Notes = append(r.Notes, fmt.Sprintf("the lock %q is held in Consul", key))
	}
}

// CopyOptions configure [Copy].
type CopyOptions struct {
	Prefix        string
	Prune, DryRun bool
	// Confirm is called with the number of changes if the destination has keys, which may be the newer ones. Its error stops the copy.
	Confirm func(changes int) error
	// Changed is called for each key that is "added", "overwritten" or "deleted".
	Changed func(action, key string)
}

// A CopyResult counts the keys of a copy, and is the JSON of "meshkv copy-consul".
type CopyResult struct {
	Written   int  `json:"written"`
	Deleted   int  `json:"deleted"`
	Unchanged int  `json:"unchanged"`
	Extra     int  `json:"extra"` // only at the destination, and not deleted
	DryRun    bool `json:"dry_run"`
}

// Copy makes the keys with a prefix equal at two agents. It writes only the differences, so that readers
// never miss a key that stays. It refuses while a lock is held, and fails if a client writes meanwhile.
func Copy(ctx context.Context, from, to *consulclient.Client, o CopyOptions) (r CopyResult, err error) {
	d, err := plan(ctx, from, to, o)
	if err != nil {
		return r, err
	}
	changes := len(d.missing) + len(d.changed)
	if o.Prune {
		changes += len(d.extra)
		for _, key := range d.extra { // a rule may hide it at the source
			if err := from.CheckReadable(ctx, key); err != nil {
				return r, fmt.Errorf("confirm that %s lacks a key: %w", from.Addr(), err)
			}
		}
	}
	if existing := d.equal + len(d.changed) + len(d.extra); existing > 0 && changes > 0 && !o.DryRun {
		if err := o.Confirm(changes); err != nil {
			return r, err
		}
	}
	r = CopyResult{Unchanged: d.equal, Extra: len(d.extra), DryRun: o.DryRun}
	for i, p := range slices.Concat(d.missing, d.changed) {
		if !o.DryRun {
			if err := to.PutKey(ctx, p); err != nil {
				return r, fmt.Errorf("write to %s: %w", to.Addr(), err)
			}
		}
		r.Written++
		if i < len(d.missing) {
			o.Changed("added", p.Key)
		} else {
			o.Changed("overwritten", p.Key)
		}
	}
	for _, key := range d.extra {
		if !o.Prune {
			break
		}
		if !o.DryRun {
			if err := to.DeleteKey(ctx, key); err != nil {
				return r, fmt.Errorf("write to %s: %w", to.Addr(), err)
			}
		}
		r.Deleted, r.Extra = r.Deleted+1, r.Extra-1
		o.Changed("deleted", key)
	}
	if o.DryRun {
		return r, nil
	}
	if d, err = plan(ctx, from, to, o); err == nil && len(d.missing)+len(d.changed)+len(d.extra) != r.Extra {
		err = &usererr.Error{Cause: client.ErrConflict, Text: "the keys have changed during the copy; stop their writers, and repeat the command"}
	}
	return r, err
}

func plan(ctx context.Context, from, to *consulclient.Client, o CopyOptions) (keyDiff, error) {
	var sides [2][]consulclient.Pair
	for i, c := range []*consulclient.Client{from, to} {
		pairs, err := readKeys(ctx, c, o.Prefix)
		if err != nil {
			return keyDiff{}, err
		}
		if held := heldLocks(pairs); len(held) > 0 {
			text := fmt.Sprintf("locks are held at %s: %s; stop their holders, or wait until their sessions have ended", c.Addr(), display.Printable(list(held)))
			return keyDiff{}, &usererr.Error{Cause: client.ErrConflict, Text: text}
		}
		sides[i] = pairs
	}
	if len(sides[0]) == 0 {
		text := fmt.Sprintf("%s has no key under %q; check the prefix, and the order of FROM and TO", from.Addr(), o.Prefix)
		if len(sides[1]) > 0 {
			text += fmt.Sprintf(". If they are right, delete the keys at %s with 'consul kv delete -recurse'", to.Addr())
		}
		return keyDiff{}, &usererr.Error{Cause: client.ErrNotFound, Text: text}
	}
	return diffKeys(sides[0], sides[1]), nil
}
