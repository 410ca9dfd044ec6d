package removed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/backup/original"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/internal/history"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/system"
)

const (
	// keepers is how many replicas of an eventual keyspace save a copy, besides the one at the node
	// that removes the keyspace. They are the most senior ones, as for the history.
	keepers = 3
	// dropTimeout bounds the wait for the store to delete a replica, once its files are saved.
	dropTimeout  = 5 * time.Second
	pollInterval = 100 * time.Millisecond
)

// Config holds the dependencies of a [Keeper].
type Config struct {
	Name      string
	Version   string // of meshkv
	Dir       string // the path of [Dir]; empty if the node stores nothing on disk
	Seniority int64  // see peers.Record
	Registry  *system.Registry
	Directory *peers.Directory
	Forwarder *forward.Forwarder
	History   *history.Keeper
	// Current returns the generation of the keyspace of a mode that has the name.
	Current func(name string, mode client.Mode) (generation uint64, exists bool)
	// HasReplica reports whether this node has an open replica of an eventual keyspace.
	HasReplica func(holdings.ID) bool
	// Live returns this node's state of a strong keyspace or nil, and the servers that replicate it.
	Live func(system.Generation) (v *machine.View, members []string)
	// Links returns this node's links to other members.
	Links   func() []gossip.LinkStats
	Secured func() bool
	Leaving func() bool
	Now     func() time.Time
	Logger  *slog.Logger
}

// A Keeper saves and serves the copies of one node. It is safe for concurrent use.
type Keeper struct {
	cfg   Config
	store *store
	busy  atomic.Int32 // replicas that are closed, but not deleted from the store yet
}

// New returns a Keeper with the copies that are on disk.
func New(cfg Config) *Keeper { return &Keeper{cfg: cfg, store: openStore(cfg.Dir, cfg.Logger)} }

// ClockLag returns how far this node's clock is behind the median clock of its linked peers, or 0 if that is
// within the normal drift. The records of a removal have to last that much longer, because they expire by each reader's clock.
func (k *Keeper) ClockLag() time.Duration {
	offsets := peers.ClockOffsets(k.cfg.Links())
	// With a single peer, either clock may be the wrong one.
	if median, _ := gossip.ClockOff(offsets, 0); len(offsets) > 1 && median > keyspace.MaxClockDrift/2 {
		return median
	}
	return 0
}

// SaveStrong implements host.Config.Removed.
func (k *Keeper) SaveStrong(id string, last func() (*machine.View, machine.Revision, error)) {
	name, number, _ := strings.Cut(id, "#")
	g := system.Generation{Name: name, Mode: client.ModeStrong}
	g.Number, _ = strconv.ParseUint(number, 10, 64)
	copyFile, nxFile := file{g, original.Copy}, file{g, original.NXKeys}
	keeps := k.destroyer(g) == nil
	savesCopy := keeps && k.store.begin(copyFile)
	savesNX := keeps && k.store.begin(nxFile)
	if keeps && !savesCopy && !savesNX {
		return
	}
	v, committed, err := last()
	var head backup.Keyspace
	if err == nil {
		k.reserveLast(g, v)
		st := v.Status()
		head.Revision, head.Quota, head.HighWater = uint64(st.Revision), st.Quota, v.HighWater()
	}
	save := func(f file, write func(*backup.Writer, *machine.View) error) {
		k.saveBackup(f, position{writes: uint64(committed)}, head, func(w *backup.Writer) error {
			if err != nil {
				return err
			}
			return write(w, v)
		})
	}
	if savesCopy {
		save(copyFile, writeStrong)
	}
	if savesNX {
		save(nxFile, writeNXKeys)
	}
	if rm := k.cfg.Registry.Removal(g); keeps && err == nil && rm != nil && uint64(committed) >= rm.Writes {
		k.cfg.History.EndStrong(rm, v)
	}
}

// AwaitRecord waits briefly until this node knows that a server has removed g. A restore that follows at
// once would otherwise find no removal, or that of an earlier keyspace.
func (k *Keeper) AwaitRecord(ctx context.Context, g system.Generation) {
	const limit = time.Second
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		number, exists := k.cfg.Current(g.Name, g.Mode)
		removed := !exists || number != g.Number
		recorded := k.cfg.Registry.Removal(g) != nil || k.destroyer(g) != nil
		if removed && recorded || wait.Sleep(ctx, limit/100) != nil {
			return
		}
	}
}

// destroyer returns the erasure that leaves nothing of g, or nil.
func (k *Keeper) destroyer(g system.Generation) *system.Erasure {
	for _, e := range k.cfg.Registry.Erasures() {
		if e.Destroys(g) {
			return e
		}
	}
	return nil
}

// saveBackup is like save for a file in the format of a backup.
func (k *Keeper) saveBackup(f file, at position, head backup.Keyspace, body func(*backup.Writer) error) {
	head.Name, head.Mode = f.Name, string(f.Mode)
	k.save(f, at, func(w io.Writer) error {
		return writeCopy(w, backup.Head{Node: k.cfg.Name, Program: k.cfg.Version, At: k.cfg.Now().UTC()}, head, body)
	})
}

// save writes a file that store.begin has announced, or withdraws it.
func (k *Keeper) save(f file, at position, write func(io.Writer) error) {
	if err := k.store.save(f, at, write); err != nil {
		err = errors.Join(err, k.store.delete(f))
		k.cfg.Logger.Warn("cannot keep a copy of a removed keyspace, so it cannot be restored from this node", "keyspace", f.Name, "file", cmp.Or(f.name, "copy"), "err", err)
	}
}

// Sweep deletes the copies that are no longer needed. One goroutine must call it periodically.
func (k *Keeper) Sweep() {
	if len(k.store.all()) > 0 {
		k.store.sweep(k.cfg.Registry.Removals(""))
	}
}

// Saving reports whether a replica is being saved, or waits to be deleted from the store.
func (k *Keeper) Saving() bool {
	for _, c := range k.store.all() {
		if c.saving {
			return true
		}
	}
	return k.busy.Load() > 0
}

// Erase removes the key of e from the files that may have an erased value, or deletes them if e erases
// all keys. A file that it cannot rewrite stays as it is, because it may be the only one.
func (k *Keeper) Erase(e *system.Erasure) error {
	for f := range k.store.all() {
		if err := k.eraseFrom(f, e); err != nil {
			return fmt.Errorf("erase from the copy of the removed keyspace %s, generation %d: %w", f.Name, f.Number, err)
		}
	}
	return nil
}

func (k *Keeper) eraseFrom(f file, e *system.Erasure) error {
	switch c, exists := k.store.get(f); {
	case !exists, !e.Reaches(f.Generation):
		return nil
	case c.saving:
		return errors.New("it is still being saved")
	case f.Generation == e.Generation && c.follows(e):
		return nil
	case len(e.Key) == 0:
		return k.store.delete(f)
	default:
		return k.rewriteWithout(f, c.position, string(e.Key))
	}
}

// follows reports whether a replica of e's keyspace at this position had replaced all the values that e
// erases. Its copy then has only values that must stay.
func (p position) follows(e *system.Erasure) bool {
	switch {
	case e.Removed:
		return false
	case e.Mode == client.ModeStrong:
		return p.writes+1 >= e.Compacted
	}
	return len(e.Seen) == 0 || p.erased >= e.At.UnixNano()
}

func (k *Keeper) rewriteWithout(f file, at position, key string) error {
	return k.store.save(f, at, func(to io.Writer) error {
		old, release, err := k.store.open(f)
		if err != nil {
			return err
		}
		defer release()
		if f.name.State() != "" {
			replica, err := original.ReadCells(old)
			if err != nil {
				return err
			}
			return replica.WriteWithout(to, key)
		}
		b, err := backup.Read(old)
		if err != nil || len(b.Parts) != 1 {
			return cmp.Or(err, backup.ErrFormat)
		}
		return writeCopy(to, b.Head, b.Parts[0].Keyspace, func(w *backup.Writer) error { return writeWithout(w, b.Parts[0], key) })
	})
}
