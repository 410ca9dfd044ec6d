package node

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/original"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/removed"
	"github.com/meshkv/meshkv/node/internal/system"
)

// leaderRevisionTimeout is how long a removal waits for the leader's revision. It is short, because a removal needs no quorum.
const leaderRevisionTimeout = 500 * time.Millisecond

// newRemoved returns the component that keeps copies of removed keyspaces.
func (n *Node) newRemoved() *removed.Keeper {
	return removed.New(removed.Config{
		Name:      n.cfg.Name,
		Version:   Version(),
		Dir:       n.inDir(removed.Dir),
		Seniority: n.history.Seniority(),
		Registry:  n.registry,
		Directory: n.directory,
		Forwarder: n.forward,
		History:   n.history,
		Current: func(name string, mode client.Mode) (uint64, bool) {
			if mode == client.ModeStrong {
				e, _ := n.strong.Entry(name)
				return e.Keyspace.Gen, n.strong.Exists(name)
			}
			life, exists := n.replicas.Life(name)
			return life.Generation, exists
		},
		HasReplica: func(id holdings.ID) bool {
			r := n.replicas.Get(id.Name)
			return r != nil && r.ID == id
		},
		Live: func(g system.Generation) (v *machine.View, members []string) {
			e, _ := n.strong.Entry(g.Name)
			for _, m := range e.Keyspace.Members {
				members = append(members, m.Server)
			}
			if r, e := n.strong.Replica(g.Name); r != nil && e.Keyspace.Gen == g.Number {
				v = r.View()
			}
			return v, members
		},
		Links:   func() []gossip.LinkStats { return n.replicas.Get(holdings.Members).Keyspace.Links() },
		Secured: n.Secured,
		Leaving: n.end.draining.Load,
		Now:     n.cfg.now,
		Logger:  n.log,
	})
}

// RemoveKeyspace removes a keyspace from all nodes. Nodes that are down drop it when they return, and
// no call reads its data any more. A later write under the same name creates a new, empty keyspace.
//
// [Node.RestoreKeyspace] can bring the keys back within the keyspace's history period. To keep nothing,
// use [Node.EraseKeyspace].
func (n *Node) RemoveKeyspace(ctx context.Context, name string) error {
	base, eventual := strings.CutSuffix(name, client.EventualSuffix)
	if err := system.CheckUserName(base); err != nil {
		return err
	}
	if err := n.admin.Refresh(ctx, name); err != nil { // the records below name a generation
		return err
	}
	rm := client.RemovedKeyspace{Name: base, Mode: client.ModeEventual, At: n.cfg.now(), Node: n.cfg.Name}
	var period time.Duration
	var seen *crdt.Clock
	if entry, _ := n.strong.Entry(base); n.strong.Exists(base) && !eventual {
		if n.strong.Host() == nil { // the server that gets the call knows the period
			err := n.admin.Remove(ctx, base, entry.Keyspace.Gen)
			if err == nil {
				n.removed.AwaitRecord(ctx, system.Generation{Name: base, Mode: client.ModeStrong, Number: entry.Keyspace.Gen})
			}
			return err
		}
		k := &entry.Keyspace
		rm.Mode, rm.Generation, rm.Voters, rm.OwnLog = client.ModeStrong, k.Gen, k.Voters, k.Log == ""
		if r, _ := n.strong.Replica(base); r != nil {
			rm.Writes = uint64(r.Status().Revision)
		}
		// A follower may not have applied the last acknowledged writes yet.
		asking, cancel := context.WithTimeout(ctx, leaderRevisionTimeout)
		if info, err := n.admin.Info(asking, base); err == nil && info.Group == k.Group() {
			rm.Writes = max(rm.Writes, info.Revision)
		}
		cancel()
		id, _ := n.history.StrongID(base)
		rm.Settings, _ = n.registry.Settings(context.WithoutCancel(ctx), id) // fails only if the context is done
		if period = n.history.Retention(base); period < 0 {                  // unlimited
			period = client.DefaultHistory
		}
	} else {
		life, exists := n.replicas.Life(base)
		if !exists {
			return n.replicas.Remove(base) // explains the error
		}
		ctx = context.WithoutCancel(ctx) // nothing below waits for another node
		settings, err := n.registry.Settings(ctx, holdings.ID{Name: base, Gen: life.Generation})
		if err != nil {
			return err
		}
		if r := n.replicas.Get(base); r != nil {
			seen = r.Keyspace.Undo().Clock()
			rm.Writes = uint64(original.Writes(seen).Len())
		}
		rm.Generation, rm.Settings, period = life.Generation, settings, settings.HistoryRetention()
	}
	g := system.GenerationOf(&rm)
	if period == 0 {
		return n.removeAndErase(ctx, &system.Erasure{Generation: g, Removed: true, Implied: true})
	}
	period += n.removed.ClockLag()
	rm.Until = rm.At.Add(period)
	if seen != nil {
		if err := n.registry.PutSeen(g, seen, period); err != nil {
			return err
		}
	}
	if g.Mode == client.ModeStrong {
		if err := n.removed.NoteHidden(g, period); err != nil {
			return err
		}
	} else if err := n.registry.RetainSettings(ctx, holdings.ID{Name: base, Gen: g.Number}); err != nil {
		return err
	}
	durable := n.writer != nil && g.Mode == client.ModeStrong // an eventual removal follows the record in the same log
	if err := n.registry.PutRemoval(ctx, &rm, durable); err != nil {
		return err
	}
	return n.remove(ctx, g) // if this fails, RemovedKeyspaces ignores the record
}

func (n *Node) remove(ctx context.Context, g system.Generation) error {
	if g.Mode != client.ModeStrong {
		return n.replicas.Remove(g.Name)
	}
	if n.strong.Host() != nil { // otherwise the server that gets the call does this
		if err := n.removed.ReserveEarly(ctx, g); err != nil {
			return err
		}
	}
	return n.admin.Remove(ctx, g.Name, g.Number)
}

// isRemoved reports whether this node knows that a keyspace has been removed.
func (n *Node) isRemoved(g system.Generation) bool {
	if g.Mode == client.ModeStrong {
		e, _ := n.strong.Entry(g.Name)
		return e.Keyspace.Gen > g.Number || e.Keyspace.Gen == g.Number && e.Keyspace.Removed
	}
	life, _ := n.replicas.Life(g.Name)
	return life.Generation > g.Number
}

// RemovedKeyspaces lists the removed keyspaces that can be restored; see
// [client.Client.RemovedKeyspaces].
func (n *Node) RemovedKeyspaces(ctx context.Context, name string) ([]client.RemovedKeyspace, error) {
	if name != "" {
		if err := system.CheckUserName(name); err != nil {
			return nil, err
		}
	}
	if err := n.checkMayAskMembers(); err != nil {
		return nil, err
	}
	erasures := n.registry.Erasures()
	all := slices.DeleteFunc(n.registry.Removals(name), func(r client.RemovedKeyspace) bool {
		g := system.GenerationOf(&r)
		return !n.isRemoved(g) || slices.ContainsFunc(erasures, func(x *system.Erasure) bool { return x.Destroys(g) })
	})
	n.removed.Locate(ctx, name, all)
	return all, nil
}

// RestoreKeyspace undoes the last removal of a keyspace, within its history period. Like [Node.Restore],
// it restores keys, settings and pools, but no locks, lease sessions, ephemeral keys or losing values of
// concurrent writes, and new fencing tokens are higher than all earlier ones. It ignores o.Keyspaces.
// In a secured cluster, it works only at a server.
//
// The report's warnings list the keys that it has left out, and the nodes that may have further writes.
//
// If the name has keys again, set o.Wins or o.As. The error matches client.ErrNotFound if no removal
// can be undone, and client.ErrUnavailable if no reachable node has a current copy or, with
// o.LateWrites, the writes that an earlier restore has merged.
func (n *Node) RestoreKeyspace(ctx context.Context, name string, o *RestoreOptions) (*BackupReport, error) {
	if o == nil {
		o = new(RestoreOptions)
	}
	options := backup.RemovedOptions{RestoreOptions: o.internal(), NXKeys: o.NXKeys, LateWrites: o.LateWrites}
	options.Names.AllowStale = "'meshkv keyspace restore --allow-stale'"
	return n.runBulk(o.Timeout, func(c *bulk.Conn) (*backup.Report, error) { return backup.RestoreRemoved(ctx, c, name, options) })
}
