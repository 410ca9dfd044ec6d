package keyspace

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/model/op"
)

// Update implements client.Keyspace.
func (k *Keyspace) Update(ctx context.Context, changes []client.Change, o *client.UpdateOptions) (client.Version, error) {
	if err := client.CheckChanges(changes); err != nil {
		return client.Version{}, err
	}
	opts := optionsOf(o)
	for i := range changes {
		c := &changes[i]
		if n := len(c.Value); n > MaxValueBytes {
			return client.Version{}, errValueTooLarge(n)
		}
		if opts.Override {
			continue
		}
		check := k.checkSize
		if c.Verb == client.VerbPut {
			check = k.checkValue
		}
		if err := check(c.Value); err != nil {
			return client.Version{}, err
		}
	}
	if err := k.awaitWritable(ctx, opts.After); err != nil {
		return client.Version{}, err
	}
	if err := k.admit(ctx); err != nil {
		return client.Version{}, err
	}
	now := k.env.now()
	hideSiblings, err := k.checkLevel(changes, now)
	if err != nil {
		return client.Version{}, err
	}
	var dot crdt.Dot
	merged := op.IsMerged(ctx)
	condition, conditional := op.ConditionOf(ctx)
	err = k.writeBatch(ctx, now, len(changes), concern{opts.Acks, opts.Durable}, opts.Token, func(h crdt.HLC) (err error) {
		for i := range changes {
			c := &changes[i]
			if annotates(c) || k.resolutions.get(c.Key) != nil {
				k.trimExpired(c.Key, now)
			}
		}
		if conditional {
			if changes, err = (conditionFilter{condition, k, now.UnixMilli()}).apply(changes); err != nil {
				return err
			}
		}
		dot, _, err = k.rep.Update(now, h, k.lifetimes.visible, func(d *crdt.Draft) error {
			d.SetTime(now.UnixMilli())
			for c := range prefetched(k, changes, func(c *client.Change) string { return c.Key }) {
				var err error
				if c.Verb == client.VerbLogAppend && condition.Combine != nil {
					err = d.LogRestore(c.Key, c.Value, condition.Combine.SavedMs)
				} else {
					err = k.change(d, c, now, hideSiblings)
				}
				if err != nil {
					return err
				}
			}
			if err := d.TrimRestoredLogs(); err != nil {
				return err
			}
			switch {
			case opts.Override:
			case !merged:
				return k.checkLimits(now, k.growthOfBatch(d))
			case !k.admitMerged(now, maxGrowthOfPuts(changes)):
				return errNoRoomToMerge
			}
			return nil
		})
		if err != nil {
			return err
		}
		for i := range changes {
			k.ephemerals.noteChange(&changes[i])
		}
		return nil
	})
	if merged && err == nil {
		k.issued.Add(uint64(len(changes) - 1)) // the write rate must not depend on how puts were merged
	}
	return client.Version{Inc: uint64(dot.Inc), Seq: dot.Seq}, err
}

// change applies one change of an update to the draft d. It ignores c.HideSiblings
// unless hideSiblings is true.
func (k *Keyspace) change(d *crdt.Draft, c *client.Change, now time.Time, hideSiblings bool) (err error) {
	var life crdt.Lifetime
	if c.Ephemeral {
		life.Flags |= crdt.FlagEphemeral
	}
	if c.TTL > 0 {
		life.Expires = max(now.Add(c.TTL).UnixMilli(), 1)
	}
	if !c.Expires.IsZero() {
		life.Expires = max(c.Expires.UnixMilli(), 1)
	}
	if hideSiblings && c.HideSiblings && life.Expires != 0 {
		life.Flags |= crdt.FlagHidesOlder
	}
	switch c.Verb {
	case client.VerbExpire, client.VerbPersist:
		return d.Expire(c.Key, life.Expires)
	case client.VerbIncrement:
		return d.Increment(c.Key, c.N)
	case client.VerbPut:
		return d.Put(c.Key, c.Value, life)
	case client.VerbDelete:
		return d.Delete(c.Key)
	case client.VerbCounterAdd:
		return d.CounterAdd(c.Key, c.N)
	case client.VerbCounterReset:
		return d.CounterReset(c.Key)
	case client.VerbSetAdd:
		return d.SetAdd(c.Key, c.Path[0], life)
	case client.VerbSetRemove:
		_, err = d.SetRemove(c.Key, c.Path[0])
		return err
	case client.VerbMapPut:
		return d.MapPut(c.Key, c.Path, c.Value, life)
	case client.VerbMapRemove:
		_, err = d.MapRemove(c.Key, c.Path)
		return err
	case client.VerbFlagEnable, client.VerbFlagDisable:
		return d.FlagSet(c.Key, crdt.KindFlag, c.Verb == client.VerbFlagEnable)
	case client.VerbInverseFlagEnable, client.VerbInverseFlagDisable:
		return d.FlagSet(c.Key, crdt.KindInverseFlag, c.Verb == client.VerbInverseFlagEnable)
	case client.VerbLogAppend:
		return d.LogAppend(c.Key, c.Value)
	case client.VerbLogCap:
		return d.LogCap(c.Key, int(c.N))
	case client.VerbBoundedCreate:
		return d.BoundedCreate(c.Key, c.Bound, c.N)
	case client.VerbBoundedAdd:
		return d.BoundedAdd(c.Key, c.N)
	case client.VerbBoundedTransfer:
		to, err := k.transferTarget(c.To)
		if err != nil {
			return err
		}
		return d.BoundedTransfer(c.Key, to, uint64(c.N))
	}
	return fmt.Errorf("%w: unsupported operation: unknown %v in the update", client.ErrBadRequest, c.Verb)
}

// transferTarget returns the writer ID (incarnation) that should receive a transfer of
// bounded counter quota. name is either the name of a member that is alive or has just
// connected, or a live incarnation in hexadecimal.
func (k *Keyspace) transferTarget(name string) (crdt.Inc, error) {
	incs := slices.DeleteFunc(k.env.Owners.Named(name), func(inc crdt.Inc) bool {
		return k.env.Owners.Get(inc).State != crdt.OwnerAlive
	})
	if len(incs) > 0 {
		return slices.Max(incs), nil // the newest, in case its predecessor still counts as alive
	}
	if n, err := strconv.ParseUint(name, 16, 64); err == nil && k.env.Owners.Get(crdt.Inc(n)).State == crdt.OwnerAlive {
		return crdt.Inc(n), nil
	}
	if k.env.Linked != nil { // a new member's writes can arrive before the membership protocol reports it
		if inc, ok := k.env.Linked(name); ok && !k.env.Owners.Has(inc) {
			return inc, nil
		}
	}
	return 0, fmt.Errorf("%w: cannot transfer quota: no live member is named %s", client.ErrNotFound, name)
}

// editError converts an error from a crdt.Draft to its client-facing form.
func editError(err error) error {
	var quotaErr *crdt.RightsError
	switch {
	case errors.Is(err, crdt.ErrWrongType): // both sentinels have the same text, so do not repeat it
		return fmt.Errorf("%w: %s", client.ErrWrongType, oldmessage.Detail(err, crdt.ErrWrongType.Error()))
	case errors.As(err, &quotaErr):
		return &client.RightsError{Have: int64(quotaErr.Have), Need: int64(quotaErr.Need)}
	case errors.Is(err, crdt.ErrBatchSize):
		return fmt.Errorf("%w: %w", client.ErrTooLarge, err)
	case errors.Is(err, crdt.ErrBehind):
		return fmt.Errorf("%w: %w", client.ErrJoining, err)
	case errors.Is(err, crdt.ErrExists):
		return fmt.Errorf("%w: %w", client.ErrConflict, err)
	case errors.Is(err, crdt.ErrNotCreated):
		return fmt.Errorf("%w: %w", client.ErrNotFound, err)
	case errors.Is(err, client.ErrNotFound), errors.Is(err, client.ErrWrongType), errors.Is(err, client.ErrConflict):
		return err
	}
	return fmt.Errorf("%w: %w", client.ErrBadRequest, err)
}
