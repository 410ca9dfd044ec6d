package keyspace

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/storage"
)

// Put implements client.Keyspace.
func (k *Keyspace) Put(ctx context.Context, key string, value []byte, o *client.PutOptions) (client.Version, error) {
	opts := optionsOf(o)
	if err := o.Check(client.ModeEventual); err != nil {
		return client.Version{}, err
	}
	w := crdt.Write{Key: key, Kind: crdt.KindRegister, Value: value}
	switch {
	case opts.TTL < 0:
		return client.Version{}, fmt.Errorf("%w: TTL must not be negative, got %s", client.ErrBadRequest, opts.TTL)
	case len(value) > MaxValueBytes:
		return client.Version{}, errValueTooLarge(len(value))
	}
	if err := client.CheckKey(key); err != nil {
		return client.Version{}, err
	}
	if err := k.checkValue(value); err != nil {
		return client.Version{}, err
	}
	if err := k.awaitWritable(ctx, opts.After); err != nil {
		return client.Version{}, err
	}
	if err := k.admit(ctx); err != nil {
		return client.Version{}, err
	}
	if opts.Ephemeral {
		w.Flags |= crdt.FlagEphemeral
	}
	now := k.env.now()
	if opts.TTL > 0 {
		w.Expires = max(now.Add(opts.TTL).UnixMilli(), 1)
		if opts.HideSiblings && k.canAnnotate(now) {
			w.Flags |= crdt.FlagHidesOlder
		}
	}
	w.Prepare()
	var dot crdt.Dot
	err := k.write(ctx, now, concern{opts.Acks, opts.Durable}, opts.Token, func(h crdt.HLC) (err error) {
		if top := k.index.Top(key); top.Annotation() {
			w.HLC = h
			dot, err = k.putAnnotated(now, &w)
			return err
		} else if top != nil && (top.Kind != crdt.KindRegister || !k.lifetimes.visible(top)) {
			if shown := k.shownCell(key); shown != nil && shown.Kind != crdt.KindRegister {
				return fmt.Errorf("%w: the key is a %v; use the operations of that type, or delete the key first", client.ErrWrongType, shown.Kind)
			}
		}
		if err := k.checkLimits(now, k.growthOf(key, value)); err != nil {
			return err
		}
		w.HLC = h
		dot, err = k.rep.Put(now, w)
		return err
	})
	return client.Version{Inc: uint64(dot.Inc), Seq: dot.Seq}, err
}

// Delete implements client.Keyspace.
func (k *Keyspace) Delete(ctx context.Context, key string, o *client.DeleteOptions) (client.Deletion, error) {
	if err := client.CheckKey(key); err != nil {
		return client.Deletion{}, err
	}
	if err := o.Check(client.ModeEventual); err != nil {
		return client.Deletion{}, err
	}
	opts := optionsOf(o)
	if err := k.awaitWritable(ctx, opts.After); err != nil {
		return client.Deletion{}, err
	}
	now := k.env.now()
	var out client.Deletion
	err := k.write(ctx, now, concern{opts.Acks, opts.Durable}, opts.Token, func(h crdt.HLC) error {
		if err := k.checkLimits(now, growth{}); err != nil {
			return err
		}
		shown := k.shownOf(key) != nil
		dot, ok, err := k.rep.Delete(now, key, h)
		if err == nil {
			k.ephemerals.noteChange(&client.Change{Verb: client.VerbDelete, Key: key})
		}
		if ok {
			// Hidden cells are removed too, but do not count as a deletion.
			out = client.Deletion{Deleted: shown, Version: client.Version{Inc: uint64(dot.Inc), Seq: dot.Seq}}
		}
		return err
	})
	return out, err
}

// admit prepares for a write that adds data. It rejects the write if the disk is
// overloaded or full, and persists a new upper bound for the HLC if necessary. The
// state of peers never makes admit wait or fail. Writes to system keyspaces never
// wait or fail: they are small, and the node needs them even when its disk is full or hung.
// Their bound is persisted on a best-effort basis.
func (k *Keyspace) admit(ctx context.Context) error {
	if k.env.Writer == nil {
		return nil
	}
	if k.isSystem() {
		if now := k.env.now(); !k.env.Clock.Covered(now) {
			k.env.Clock.extendAlongside(now, k.env.Writer)
		}
		return nil
	}
	slow := k.env.Writer.Overloaded()
	full := slow && k.env.Writer.Full()
	if !slow && !k.env.Clock.Covered(k.env.now()) { // after an idle period or a jump of the wall clock
		err := k.env.Clock.ExtendAt(ctx, k.env.now(), k.env.Writer)
		if full = errors.Is(err, storage.ErrFull); !full && err != nil {
			return err
		}
	}
	switch {
	case full:
		return fmt.Errorf("%w: the disk of this node is full", client.ErrFull)
	case slow:
		return fmt.Errorf("%w: the disk is too slow for the writes that this node receives; retry later or write less often", client.ErrOverloaded)
	}
	return nil
}

// notWritableError returns the error for a write to a dropped, closed or suspended
// replica. The caller must hold k.mu.
func (k *Keyspace) notWritableError() error {
	switch {
	case k.dropped:
		return fmt.Errorf("%w: this node no longer holds keyspace %s", client.ErrUnavailable, k.name)
	case k.done:
		return client.ErrDraining
	}
	return fmt.Errorf("%w: this node is leaving keyspace %s", client.ErrUnavailable, k.name)
}

// write executes one local change and, if token is not nil, stores a consistency token
// that covers it. The token is set even if the write's outcome is unknown.
func (k *Keyspace) write(ctx context.Context, now time.Time, c concern, token *client.Token, change func(crdt.HLC) error) error {
	err := k.commit(ctx, now, c, change)
	w := tokenRecorder{k: k, out: token}
	if werr := w.record(ctx); err == nil {
		err = werr // always nil in practice: only a read can return more dots than fit in a token
	}
	return err
}

// commit applies one local change under the mutex. As the write concern c requires, it
// then waits for the local disk and for acknowledgements from other members.
func (k *Keyspace) commit(ctx context.Context, now time.Time, c concern, change func(crdt.HLC) error) error {
	if err := k.checkConcern(c); err != nil {
		return err
	}
	by := author.Of(ctx)
	name := by.String()
	k.mu.Lock()
	if k.done || k.suspended {
		err := k.notWritableError()
		k.mu.Unlock()
		return err
	}
	if name == "" && !k.isSystem() && k.lifetimes.hasEphemeralsOfOthers(k.rep.Replica().Inc()) {
		// If the change removes such a cell, its owner must not take that for garbage collection.
		name = author.Author{Node: k.env.Name}.String()
	}
	k.local, k.author = true, by
	k.rep.SetAuthor(name)
	err := change(k.env.Clock.Now(now))
	k.rep.SetAuthor("")
	var w *ackWaiter
	// A write that changes nothing waits for the node's latest write, which may be the
	// reason that there was nothing to change.
	if r := k.rep.Replica(); c.acks.Waits() && err == nil && r.Seq() > 0 {
		w = k.requestAcks(now, crdt.Dot{Inc: r.Inc(), Seq: r.Seq()}, c)
	}
	after := k.publishChanges(now)
	k.local, k.author = false, author.Author{}
	k.mu.Unlock()
	k.finish(after)
	if errors.Is(err, gossip.ErrRenew) {
		return fmt.Errorf("%w: this node cannot accept writes for a moment, because it must renew its incarnation (the ID under which it writes); that happens automatically, so retry", client.ErrUnavailable)
	}
	if err != nil {
		return failedWrite(err)
	}
	if after.err != nil {
		k.acks.remove(w)
		// The write is applied in memory and is replicating, but was not persisted.
		return fmt.Errorf("%w: the write was applied in memory, but is not on disk: %w", client.ErrUnknownOutcome, after.err)
	}
	failpoint.Hit("keyspace.write.after-apply")
	k.issued.Add(1)
	if (c.durable || k.env.syncs(k.name)) && k.env.Writer != nil {
		if err := k.env.Writer.WaitIfRoom(ctx, after.ticket); err != nil {
			k.acks.remove(w)
			// The write is applied in memory and is replicating, but may not be
			// persisted.
			return fmt.Errorf("%w: cannot confirm that the write is on disk: %w", client.ErrUnknownOutcome, err)
		}
	}
	failpoint.Hit("keyspace.write.before-acks")
	if w != nil {
		return k.awaitAcks(ctx, w)
	}
	return nil
}

// syncs reports whether Env.Sync applies to a keyspace. The service catalog is exempt, so that check results
// do not depend on the disk: a node publishes its records again at every start.
func (e *Env) syncs(name string) bool { return e.Sync && name != client.ServicesKeyspace }

func errValueTooLarge(size int) error {
	return fmt.Errorf("%w: a value must be at most %d bytes, got %d; split it, or use a strong keyspace, which accepts up to 1.5 MiB", client.ErrTooLarge, MaxValueBytes, size)
}
