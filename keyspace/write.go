package keyspace

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/failpoint"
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
		return client.Version{}, fmt.Errorf("%w: a time to live cannot be negative, this one is %s", client.ErrBadRequest, opts.TTL)
	case len(value) > MaxValueBytes:
		return client.Version{}, fmt.Errorf("%w: a value has at most %d bytes, this one has %d", client.ErrTooLarge, MaxValueBytes, len(value))
	}
	if err := client.CheckKey(key); err != nil {
		return client.Version{}, err
	}
	if err := k.checkValue(value); err != nil {
		return client.Version{}, err
	}
	if err := k.ready(ctx, opts.After); err != nil {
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
	}
	w.Prepare()
	var dot crdt.Dot
	err := k.write(ctx, now, concern{opts.Acks, opts.Durable}, opts.Token, func(h crdt.HLC) (err error) {
		if top := k.index.Top(key); top != nil && (top.Kind != crdt.KindRegister || !k.life.shown(top)) {
			if shown := k.shownCell(key); shown != nil && shown.Kind != crdt.KindRegister {
				return fmt.Errorf("%w: the key is a %v: use its calls, or delete it first", client.ErrWrongType, shown.Kind)
			}
		}
		if err := k.permit(now, k.growthOf(key, value)); err != nil {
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
	if err := k.ready(ctx, opts.After); err != nil {
		return client.Deletion{}, err
	}
	now := k.env.now()
	var out client.Deletion
	err := k.write(ctx, now, concern{opts.Acks, opts.Durable}, opts.Token, func(h crdt.HLC) error {
		if err := k.permit(now, growth{}); err != nil {
			return err
		}
		shown := k.shownOf(key) != nil
		dot, ok, err := k.rep.Delete(now, key, h)
		if ok {
			// What was only hidden goes too, and is not reported as deleted.
			out = client.Deletion{Deleted: shown, Version: client.Version{Inc: uint64(dot.Inc), Seq: dot.Seq}}
		}
		return err
	})
	return out, err
}

// admit refuses growth while too much waits for the disk. It is the only limit
// here that a Put can meet; a Put never waits for a peer. What nodes tell one another in keyspaces of the system is
// little, and a node cannot do without it on a full disk either.
func (k *Keyspace) admit(ctx context.Context) error {
	if k.env.Writer == nil {
		return nil
	}
	slow := k.env.Writer.Overloaded()
	full := slow && k.env.Writer.Full()
	if !slow && !k.env.Clock.Covered(k.env.now()) { // after a pause, or a jump of the wall clock
		err := k.env.Clock.ExtendAt(ctx, k.env.now(), k.env.Writer)
		if full = errors.Is(err, storage.ErrFull); !full && err != nil {
			return err
		}
	}
	switch {
	case k.ofSystem():
		return nil
	case full:
		return fmt.Errorf("%w: the disk of this node is full", client.ErrFull)
	case slow:
		return fmt.Errorf("%w: the disk is too slow for the writes", client.ErrOverloaded)
	}
	return nil
}

// refusal says why this replica takes no writes. Called with k.mu held.
func (k *Keyspace) refusal() error {
	switch {
	case k.dropped:
		return fmt.Errorf("%w: this node no longer holds keyspace %s", client.ErrUnavailable, k.name)
	case k.done:
		return client.ErrDraining
	}
	return fmt.Errorf("%w: this node is leaving keyspace %s", client.ErrUnavailable, k.name)
}

// write carries out one local change. The token, if one is asked for, names it as well, also where it is not known what became of it.
func (k *Keyspace) write(ctx context.Context, now time.Time, c concern, token *client.Token, change func(crdt.HLC) error) error {
	err := k.commit(ctx, now, c, change)
	w := witness{k: k, out: token}
	if werr := w.saw(ctx); err == nil {
		err = werr // never, of a write: it has shown no cell
	}
	return err
}

// commit runs one local change under the mutex and then, if asked, waits until
// it is on disk, and until other members have it.
func (k *Keyspace) commit(ctx context.Context, now time.Time, c concern, change func(crdt.HLC) error) error {
	if err := k.checkConcern(c); err != nil {
		return err
	}
	k.mu.Lock()
	if k.done || k.suspended {
		err := k.refusal()
		k.mu.Unlock()
		return err
	}
	k.local = true
	before := k.rep.Replica().Seq()
	err := change(k.env.Clock.Now(now))
	var w *waiting
	if r := k.rep.Replica(); c.acks.Waits() && err == nil && r.Seq() > before {
		w = k.ask(now, crdt.Dot{Inc: r.Inc(), Seq: r.Seq()}, c)
	}
	after := k.settle(now)
	k.local = false
	k.mu.Unlock()
	k.finish(after)
	if errors.Is(err, gossip.ErrRenew) {
		return fmt.Errorf("%w: this node was taken for gone, and is about to come back: try again", client.ErrUnavailable)
	}
	if err != nil {
		return failedWrite(err)
	}
	if after.err != nil {
		k.waits.remove(w)
		// It is in memory and spreading; only the disk is in doubt.
		return fmt.Errorf("%w: not on disk: %w", client.ErrUnknownOutcome, after.err)
	}
	failpoint.Hit("keyspace.write.after-apply")
	k.issued.Add(1)
	if (c.durable || k.env.Sync) && k.env.Writer != nil {
		if err := k.env.Writer.WaitIfRoom(ctx, after.ticket); err != nil {
			k.waits.remove(w)
			// It is in memory and spreading; only the disk is in doubt.
			return fmt.Errorf("%w: not known to be on disk: %w", client.ErrUnknownOutcome, err)
		}
	}
	failpoint.Hit("keyspace.write.before-acks")
	if w != nil {
		return k.awaitAcks(ctx, w)
	}
	return nil
}
