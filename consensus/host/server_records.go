package host

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/consensus/placement"
)

// Drain marks a server as draining, so that all its replicas are moved away. See
// [Host.AwaitDrained].
func (h *Host) Drain(ctx context.Context, server string) error {
	_, err := askTable[any](ctx, h, callDrain, server)
	return err
}

// TakeBack undoes Drain, so that the server may hold replicas again. No replica is
// moved to it immediately.
func (h *Host) TakeBack(ctx context.Context, server string) error {
	_, err := askTable[any](ctx, h, callTakeBack, server)
	return err
}

func (h *Host) setDraining(ctx context.Context, name string, draining bool) error {
	return h.updateServer(ctx, name, func(old placement.Server, existed bool) (placement.Server, error) {
		if !existed && draining {
			old, existed = h.unregisteredVoter(name)
		}
		if !existed {
			return old, fmt.Errorf("%w: server %s", ErrNotFound, name)
		}
		old.Draining = draining
		return old, nil
	})
}

// register adds a server to the placement table, or updates its record. If the name is
// registered with another disk ID (another data directory), the record is replaced only
// after the old process has stopped answering. The placement leader then replaces the
// replicas that were on the old disk.
func (h *Host) register(ctx context.Context, s placement.Server) error {
	if err := h.checkNotReplacedLocally(s); err != nil {
		return err
	}
	return h.updateServer(ctx, s.Name, func(old placement.Server, existed bool) (placement.Server, error) {
		if existed && old.Disk == s.Disk {
			s.Draining, s.FormerDisks = old.Draining, old.FormerDisks
		} else if existed {
			if err := checkNotReplaced(s, old); err != nil {
				return old, err
			}
			if err := h.checkReplaceable(ctx, old); err != nil {
				return old, err
			}
			s.FormerDisks = formerDisksAfter(old)
		}
		return s, nil
	})
}

// checkReplaceable returns nil if the server s has been unreachable long enough for a
// server with the same name and a new disk to replace it. Only the placement leader can
// tell, because it is in constant contact with the other servers. Any other server
// would have to connect by name, and might reach the new process instead of the old
// one.
func (h *Host) checkReplaceable(ctx context.Context, s placement.Server) error {
	r, err := h.tableReplica()
	if err != nil {
		return err
	}
	if now, _ := r.Group().Leadership(); !now.Leads {
		return fmt.Errorf("%w: server %s is registering with a new data directory; only the Raft leader of the placement table can approve that, and this server is not the leader", ErrNotReady, s.Name)
	}
	m := placement.Member{ID: s.Replica().ID}
	m.Heard, m.Silent = h.probe(ctx, m.ID)
	switch {
	case m.Heard && !s.Draining: // a server that has just left still counts as heard
		return fmt.Errorf("%w: another live server is named %s; give this server its own name and data directory", ErrConflict, s.Name)
	case !h.cfg.Policy.YieldsToNewDisk(m):
		return fmt.Errorf("%w: server %s is registered with another disk (data directory), which cannot be replaced yet: the server that uses the old directory has been unreachable for only %s and may return", ErrNotReady, s.Name, m.Silent.Round(time.Second))
	}
	return nil
}

func (h *Host) updateServer(ctx context.Context, name string, change func(old placement.Server, existed bool) (placement.Server, error)) error {
	for range maxUpdateAttempts {
		r, v, err := h.readTable(ctx)
		if err != nil {
			return err
		}
		var old placement.Server
		var revision uint64
		m := v.Get(serversPrefix + name)
		if m != nil {
			revision = uint64(m.Mod)
			if err := json.Unmarshal(m.Value, &old); err != nil {
				return fmt.Errorf("the placement table has a corrupt record: decode key %s: %w", m.Key, err)
			}
		}
		next, err := change(old, m != nil)
		if err != nil {
			return err
		}
		if m != nil && next == old {
			return nil
		}
		if written, err := compareAndPut(ctx, r, serversPrefix+name, next, revision); err != nil || written > 0 {
			return err
		}
	}
	return fmt.Errorf("%w: too many concurrent updates of server %s; try again", ErrBusy, name)
}
