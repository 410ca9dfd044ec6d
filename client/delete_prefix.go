package client

import (
	"context"
	"errors"
)

// DeletePrefix deletes the keys under prefix and returns their number. If ks is a
// [Strong], the deletion is atomic. In an eventual keyspace, DeletePrefix deletes the
// keys that the serving node has, in batches, so some keys may be gone after an error.
func DeletePrefix(ctx context.Context, ks Keyspace, prefix string) (deleted int, err error) {
	if s, ok := ks.(Strong); ok {
		done, err := s.Txn(ctx, &Txn{Then: []TxnOp{{Delete: &TxnDelete{Key: prefix, End: PrefixEnd(prefix)}}}})
		if err == nil && len(done.Results) == 1 {
			deleted = int(done.Results[0].Deleted)
		}
		if !errors.Is(err, ErrNeedsStrong) { // ErrNeedsStrong means that the keyspace is eventual after all; Client.Strong does not check the mode
			return deleted, err
		}
	}
	var batch Portion
	flush := func() error {
		changes := batch.Take()
		if len(changes) == 0 {
			return nil
		}
		_, err := ks.Update(ctx, changes, nil)
		// A strong keyspace rejects Update, and an update cannot delete a large set or map.
		if errors.Is(err, ErrNeedsEventual) || errors.Is(err, ErrTooLarge) {
			for i := range changes {
				if _, err = ks.Delete(ctx, changes[i].Key, nil); err != nil {
					return err
				}
				deleted++
			}
		} else if err == nil {
			deleted += len(changes)
		}
		return err
	}
	for e, err := range ks.List(ctx, prefix, &ListOptions{KeysOnly: true}) {
		if err != nil {
			return deleted, err
		}
		if c := (Change{Verb: VerbDelete, Key: e.Key}); !batch.Add(c) {
			if err := flush(); err != nil {
				return deleted, err
			}
			batch.Add(c)
		}
	}
	return deleted, flush()
}
