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

// writeStrong writes what a backup saves of a strong keyspace: no locks or lease sessions, and no keys
// or blocks that end with a lease session.
func writeStrong(w *backup.Writer, v *machine.View) error {
	var p client.Portion
	for e := range v.All() {
		redisLock := e.LockIndex != 0 && e.Expires != 0 // written by SETNX or SET with NX, and has a TTL
		if lease := v.Lease(e.Lease); redisLock || lease != nil && !lease.Options.Release {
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
	if !p.Empty() {
		if err := w.Packed(p.AppendTo(nil)); err != nil {
			return err
		}
	}
	for pool := v.PoolAfter(""); pool != nil; pool = v.PoolAfter(pool.Name) {
		if err := writePool(w, v, pool); err != nil {
			return err
		}
	}
	return nil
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
