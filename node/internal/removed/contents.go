package removed

import (
	"context"
	"errors"
	"io"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/model/managed"
)

// writeCopy writes a backup of one keyspace, whose keys and pools the function body writes.
func writeCopy(to io.Writer, head backup.Head, k backup.Keyspace, body func(*backup.Writer) error) error {
	w, err := backup.NewWriter(to, head)
	if err == nil {
		err = w.Begin(k)
	}
	if err == nil {
		err = body(w)
	}
	if err != nil {
		return err
	}
	_, err = w.End()
	return errors.Join(err, w.Close())
}

// writeEventual writes the events of a watch in the format of client.Contents.
func writeEventual(w *backup.Writer, contents client.Watch) error {
	for {
		ev, err := contents.Next(context.Background()) // never blocks before the synced event
		if err != nil || ev.Type == client.EventSynced {
			return err
		}
		if err := w.Packed(ev.Entry.Value); err != nil {
			return err
		}
	}
}

func kindOf(e *machine.Entry) managed.Kind {
	return managed.Classify(managed.Entry{Key: e.Key, Bound: e.Lease != 0, HasTTL: e.Expires != 0, Flags: e.Flags, LockIndex: e.LockIndex})
}

// writeStrong writes the copy of a strong keyspace. It has no locks or lease sessions, no keys or blocks
// that end with a lease session, and none of the keys that writeNXKeys writes.
func writeStrong(w *backup.Writer, v *machine.View) error {
	err := writeEntries(w, v, func(e *machine.Entry) bool {
		lease := v.Lease(e.Lease)
		return kindOf(e) != managed.SetNX && (lease == nil || lease.Options.Release)
	})
	for pool := v.PoolAfter(""); pool != nil && err == nil; pool = v.PoolAfter(pool.Name) {
		err = writePool(w, v, pool)
	}
	return err
}

// writeNXKeys writes the file original.NXKeys.
func writeNXKeys(w *backup.Writer, v *machine.View) error {
	return writeEntries(w, v, func(e *machine.Entry) bool { return kindOf(e) == managed.SetNX })
}

func writeEntries(w *backup.Writer, v *machine.View, include func(*machine.Entry) bool) error {
	var p client.Portion
	for e := range v.All() {
		if !include(e) {
			continue
		}
		saved := client.StrongEntry{Key: e.Key, Value: e.Value, ExpiresMillis: e.Expires, Flags: e.Flags, LockIndex: e.LockIndex}
		if c := bulk.StrongChange(&saved); !p.Add(c) {
			if err := w.Packed(p.AppendTo(nil)); err != nil {
				return err
			}
			p.Add(c)
		}
	}
	if p.Empty() {
		return nil
	}
	return w.Packed(p.AppendTo(nil))
}

func writePool(w *backup.Writer, v *machine.View, p *machine.Pool) (err error) {
	pool := backup.Pool{Name: []byte(p.Name), First: p.First, Last: p.Last}
	v.Allocations(p.Name, 0, func(a *machine.Allocation) bool {
		if len(pool.Blocks) == client.MaxSavedBlocks {
			err = w.Pool(pool)
			pool.Blocks = pool.Blocks[:0]
		}
		if a.Session == 0 {
			pool.Blocks = append(pool.Blocks, client.SavedBlock{First: a.First, Size: a.Size, Token: client.FencingToken(a.Token), Label: []byte(a.Label)})
		}
		return err == nil
	})
	if err != nil {
		return err
	}
	return w.Pool(pool)
}

// writeWithout writes the contents of part, except for one key.
func writeWithout(w *backup.Writer, part *backup.Part, key string) error {
	for changes, err := range part.Changes() {
		if err == nil {
			err = w.Changes(slices.DeleteFunc(changes, func(c client.Change) bool { return c.Key == key }))
		}
		if err != nil {
			return err
		}
	}
	for pool, err := range part.Pools() {
		if err == nil {
			err = w.Pool(pool)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
