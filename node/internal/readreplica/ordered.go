package readreplica

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/meshkv/meshkv/internal/base/container/syncmap"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/strongspace"
	"github.com/meshkv/meshkv/node/strong"
)

const (
	// orderedInterval is how often a node checks which ordered replicas it should run.
	orderedInterval = 2 * pulse.Beat
	// sweepAfter is how long after its start Run removes the files of keyspaces
	// that were not passed to Keep.
	sweepAfter = time.Minute
)

// OrderedConfig holds the dependencies of [OrderedReplicas].
type OrderedConfig struct {
	Name     string // name of this node
	Dir      string // directory of the replicas' files; empty if the node is in memory only
	Strong   *strongspace.Manager
	Mirrors  *Mirrors
	Replicas *replicas.Set
	Peers    *forward.Forwarder
	Level    func(nodes ...string) int // returns the cluster's protocol version
	Logger   *slog.Logger
}

// OrderedReplicas runs the ordered replicas of one node. It is safe for concurrent use.
type OrderedReplicas struct {
	cfg  OrderedConfig
	kept syncmap.Map[string, *orderedReplica] // by keyspace; nil while no replica runs, and only Run stores others
	wake chan struct{}                        // capacity 1; makes Run reconcile now
}

// NewOrderedReplicas returns a set of ordered replicas that keeps no keyspace.
func NewOrderedReplicas(cfg OrderedConfig) *OrderedReplicas {
	return &OrderedReplicas{cfg: cfg, kept: syncmap.New[string, *orderedReplica](), wake: make(chan struct{}, 1)}
}

// Keep makes the node run an ordered replica of the keyspace whenever the keyspace exists,
// the node is configured to replicate it, and the node has no Raft replica of it.
func (o *OrderedReplicas) Keep(name string) {
	o.kept.LoadOrStore(name, nil)
	wait.Notify(o.wake)
}

// Keeps reports whether the keyspace was passed to Keep.
func (o *OrderedReplicas) Keeps(name string) bool {
	_, kept := o.kept.Load(name)
	return kept
}

// Follower returns the data of the keyspace's ordered replica, or nil if there is no
// such replica or it has not completed its initial sync.
func (o *OrderedReplicas) Follower(name string) *strong.Follower {
	r, kept := o.kept.Load(name)
	if r != nil {
		return r.data.Load()
	}
	if kept && o.cfg.Replicas.Wants(name) { // the keyspace was probably just created
		wait.Notify(o.wake)
	}
	return nil
}

// Contact returns what the keyspace's ordered replica last heard from the servers. It
// returns false if there is no such replica or it has no data yet.
func (o *OrderedReplicas) Contact(name string) (Contact, bool) {
	r, _ := o.kept.Load(name)
	if r == nil || r.data.Load() == nil {
		return Contact{}, false
	}
	return *r.contact.Load(), true
}

// Run starts and stops replicas until ctx is done.
func (o *OrderedReplicas) Run(ctx context.Context) {
	sweep, tick := time.NewTimer(sweepAfter), time.NewTimer(orderedInterval)
	defer sweep.Stop()
	defer tick.Stop()
	for {
		for name, r := range o.kept.Range {
			o.reconcile(ctx, name, r)
			tick.Reset(pulse.Until(time.Now(), orderedInterval))
		}
		select {
		case <-o.wake:
		case <-tick.C:
		case <-sweep.C:
			o.sweep()
		case <-ctx.Done():
			for _, r := range o.kept.Range {
				if r != nil {
					r.stop()
				}
			}
			return
		}
	}
}

// reconcile starts or stops the replica of one keyspace. r is the running replica, or nil.
func (o *OrderedReplicas) reconcile(ctx context.Context, name string, r *orderedReplica) {
	e, known := o.cfg.Strong.Entry(name)
	if !known { // just after startup, the node may not have learned of the keyspace yet
		return
	}
	wanted := !e.Keyspace.Removed && o.cfg.Replicas.Wants(name) && !strongspace.HasReplica(e, o.cfg.Name)
	history := fmt.Sprint(uint64(o.cfg.Mirrors.History(e)))
	if r != nil {
		if wanted && r.history == history {
			return
		}
		o.kept.Store(name, nil)
		r.stop()
		o.remove(name)
	}
	if wanted {
		o.kept.Store(name, startReplica(ctx, &o.cfg, name, history))
	}
}

// sweep removes the files that belong to no running replica.
func (o *OrderedReplicas) sweep() {
	if o.cfg.Dir == "" {
		return
	}
	files, _ := os.ReadDir(o.cfg.Dir) // the directory usually does not exist
	for _, file := range files {
		name := keyspaceOfFile(file.Name())
		if r, _ := o.kept.Load(name); r == nil {
			o.remove(name)
		}
	}
}

// remove deletes the files of a keyspace.
func (o *OrderedReplicas) remove(name string) {
	if o.cfg.Dir == "" {
		return
	}
	for _, file := range [...]string{name, name + tempSuffix} {
		if err := os.Remove(filepath.Join(o.cfg.Dir, file)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			o.cfg.Logger.Warn("cannot remove the file of an ordered replica that is no longer needed", "keyspace", name, "err", err)
		}
	}
}
