package host

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/placement"
)

// An EpochRequest asks for a keyspace's revisions, fencing tokens and lease IDs to jump
// above all values that it may have issued before a restore or recovery. The value that
// they jump to is a [placement.Floor].
type EpochRequest struct {
	Now     time.Time       `json:"now"`                // the requesting server's wall clock
	AtLeast uint64          `json:"at_least,omitempty"` // lower bound that the operator set, or 0
	Seen    placement.Floor `json:"seen,omitzero"`      // the highest counter in a restored backup, and the backup's time
	// AfterSplit means that Seen is the floor of another placement table. The request then creates no keyspace, does
	// nothing to one whose floor is as high, and otherwise sets a floor that retires its locks.
	AfterSplit bool `json:"after_split,omitempty"`
}

// floorAbove returns the value (a floor) from which revisions, fencing tokens and lease
// IDs continue after a restore or recovery. It is higher than the corresponding value
// of each of the given keyspaces.
func (r *EpochRequest) floorAbove(earlier ...placement.Keyspace) (placement.Floor, error) {
	floors := []placement.Floor{r.Seen}
	for _, k := range earlier {
		floors = append(floors, k.Floor, k.LogFloor)
	}
	f, err := placement.NextFloor(r.Now, r.AtLeast, floors...)
	if err != nil {
		return f, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	return f, nil
}

func (h *Host) now() time.Time {
	if h.cfg.Now == nil {
		return time.Now()
	}
	return h.cfg.Now()
}

// floorFor returns the starting value (floor) for the revisions, fencing tokens and
// lease IDs of a keyspace that is created from s. The entries in earlier describe the
// new keyspace's predecessors.
//
// The floor is zero unless s.Epoch is set or a predecessor had a floor. In the latter
// case, a zero floor would make the counters restart below the predecessor's.
//
// With Config.Expect, there may be predecessors that nobody knows, because identical replicas
// create a new placement table after all of them have lost their state.
func (h *Host) floorFor(s Spec, earlier ...placement.Keyspace) (placement.Floor, error) {
	if s.Epoch != nil {
		return s.Epoch.floorAbove(earlier...)
	}
	hadFloor := slices.ContainsFunc(earlier, func(k placement.Keyspace) bool { return k.CurrentFloor().Value > 0 })
	if !hadFloor && h.cfg.Expect == 0 {
		return placement.Floor{}, nil
	}
	f, err := (&EpochRequest{Now: h.now()}).floorAbove(earlier...)
	restored := slices.ContainsFunc(earlier, func(k placement.Keyspace) bool { return k.CurrentFloor().Time > 0 })
	if h.cfg.Expect > 0 && !restored {
		f.Time = 0 // or else LastRestore would let an accidental second table supersede the first
	}
	return f, err
}

// StartEpoch makes the revisions, fencing tokens and lease IDs of the keyspace s.Name
// jump to a new, higher starting value (a [placement.Floor]). If the keyspace does not
// exist, StartEpoch creates it with that starting value. All servers must support
// machine.Advance.
func (h *Host) StartEpoch(ctx context.Context, s Spec, r EpochRequest) (Entry, error) {
	s.Epoch = &r
	e, err := h.Create(ctx, s)
	if errors.Is(err, ErrConflict) && e.Keyspace.Floor.Value > 0 {
		// The counters were raised. The conflict only means that the existing keyspace
		// has other settings than s, which it keeps.
		return e, nil
	}
	return e, err
}

// raiseFloor implements StartEpoch for an existing keyspace. It runs on a server that
// has a replica of the placement table.
func (h *Host) raiseFloor(ctx context.Context, s Spec) (Entry, error) {
	e, err := h.updateEntry(ctx, s.Name, func(_ *machine.View, old Entry, existed bool) (k placement.Keyspace, err error) {
		if !existed || old.Keyspace.Removed {
			return k, fmt.Errorf("%w: keyspace %s was removed while this request was running", ErrConflict, s.Name)
		}
		k = old.Keyspace
		if k.Floor.Time == s.Epoch.Now.UnixMicro() && k.Floor.Value >= s.Epoch.AtLeast {
			return k, nil // a retry of this request
		}
		known, _ := h.Entry(s.Name)
		if s.Epoch.AfterSplit && max(k.Floor.Value, known.Keyspace.LogFloor.Value) >= s.Epoch.Seen.Value {
			return k, nil
		}
		k.Floor, err = s.Epoch.floorAbove(k, known.Keyspace)
		if s.Epoch.AfterSplit {
			k.Floor.Time = 0
		}
		return k, err
	})
	if err != nil {
		return Entry{}, err
	}
	e = h.learnAndMerge(e)
	return e, h.awaitLeader(ctx, e)
}

// createWithEpoch is like the create method, but also applies s.Epoch to a keyspace
// that already exists.
func (h *Host) createWithEpoch(ctx context.Context, s Spec) (Entry, error) {
	if s.Epoch == nil {
		return h.create(ctx, s)
	}
	_, v, err := h.readTable(ctx)
	if err != nil {
		return Entry{}, err
	}
	old, existed, err := h.entryAt(v, s.Name)
	if err != nil {
		return Entry{}, err
	}
	if absent := !existed || old.Keyspace.Removed; absent && !s.Epoch.AfterSplit {
		if _, err := h.create(ctx, s); err != nil {
			return Entry{}, err
		}
	}
	// If this call created the keyspace, raiseFloor changes nothing. It is needed if
	// another client created the keyspace first.
	return h.raiseFloor(ctx, s)
}

// floorOf returns the replica.Config.Floor function for a replica of k. The function
// returns the minimum value for the keyspace's revisions, according to the newest
// placement entry. It ignores the entry if the keyspace has since been re-created or
// recovered, because the entry then describes a different replica.
func (h *Host) floorOf(k *placement.Keyspace) func() uint64 {
	name, gen, epoch := k.Name, k.Gen, k.Epoch
	last := k.CurrentFloor().Value // protected by h.mu
	return func() uint64 {
		h.mu.Lock()
		defer h.mu.Unlock()
		if now := h.entries[name].Keyspace; now.Gen == gen && now.Epoch == epoch {
			last = max(last, now.CurrentFloor().Value)
		}
		return last
	}
}

// LastRestore returns when a keyspace of this server's placement table last got a new
// [placement.Floor]. That happens in a restore or a recovery, and when a keyspace that had a
// floor is created again. LastRestore returns the Unix epoch if there was no such event, or
// none since the server last started with [Config.Newcomer].
func (h *Host) LastRestore() time.Time { return time.UnixMilli(h.identity.get().Restored) }

// persistLastRestore advances LastRestore to the time of k's floor. The time is stored
// because a restarted server must advertise it before it has loaded the placement table.
func (h *Host) persistLastRestore(k *placement.Keyspace) error {
	at := time.UnixMicro(k.Floor.Time).UnixMilli()
	if file := h.identity.get(); at <= max(file.Restored, file.Yielded) {
		return nil
	}
	err := h.identity.update(func(f *identityFile) { f.Restored = at })
	if err == nil && h.cfg.Changed != nil {
		h.cfg.Changed()
	}
	return err
}
