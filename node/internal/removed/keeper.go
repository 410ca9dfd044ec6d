package removed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/system"
)

const (
	// keepers is how many replicas of an eventual keyspace save a copy, besides the one at the node
	// that removes the keyspace. They are the most senior ones, as for the history.
	keepers = 3
	// chunkBytes is how much of a copy one call reads.
	chunkBytes = 512 << 10
	// dropTimeout bounds the wait for the store to delete a replica, once its copy is saved.
	dropTimeout = 5 * time.Second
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
	Now       func() time.Time
	Logger    *slog.Logger
}

// A Keeper saves and serves the copies of one node. It is safe for concurrent use.
type Keeper struct {
	cfg   Config
	store *store
	busy  atomic.Int32 // replicas that are closed, but not deleted from the store yet
}

// New returns a Keeper with the copies that are on disk.
func New(cfg Config) *Keeper { return &Keeper{cfg: cfg, store: openStore(cfg.Dir, cfg.Logger)} }

// DropEventual implements replicas.Config.OnRemove. The replica stays in the store until its copy is on
// disk, so after a crash it is saved again.
func (k *Keeper) DropEventual(id holdings.ID, ks *keyspace.Keyspace) (awaitDrop func(context.Context) error) {
	g := system.Generation{Name: id.Name, Mode: client.ModeEventual, Number: id.Gen}
	keeps := ks.Settings().HistoryRetention() > 0 && !system.IsReadOnly(id.Name) && (k.isSenior(id.Name) || k.removedHere(g))
	if !keeps || !k.begin(g) {
		return ks.Drop()
	}
	k.busy.Add(1)
	contents, drop := ks.Undo().DropLater(k.cfg.Now())
	return func(ctx context.Context) error {
		defer k.busy.Add(-1)
		k.save(g, k.positionOf(g, ks.Undo()), backup.Keyspace{}, func(w *backup.Writer) error { return writeEventual(w, contents) })
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), dropTimeout)
		defer cancel()
		return drop(ctx)
	}
}

// positionOf returns the position of a closed replica of the eventual keyspace g.
func (k *Keeper) positionOf(g system.Generation, replica keyspace.Undo) position {
	at := position{writes: replica.Writes()}
	for _, e := range k.cfg.Registry.Erasures() {
		if e.Generation != g || len(e.Seen) == 0 {
			continue
		}
		if replica.Lacks(crdt.Dots(e.Seen), false) {
			break
		}
		at.erased = e.At.UnixNano()
	}
	return at
}

// SaveStrong implements host.Config.Removed.
func (k *Keeper) SaveStrong(id string, last func() (*machine.View, machine.Revision, error)) {
	name, number, _ := strings.Cut(id, "#")
	g := system.Generation{Name: name, Mode: client.ModeStrong}
	if g.Number, _ = strconv.ParseUint(number, 10, 64); !k.begin(g) {
		return
	}
	v, committed, err := last()
	if err != nil {
		k.warnUnsaved(g, errors.Join(err, k.store.delete(g)))
		return
	}
	st := v.Status()
	head := backup.Keyspace{Revision: uint64(st.Revision), HighWater: v.HighWater()}
	head.Quota = st.Quota
	k.save(g, position{writes: uint64(committed)}, head, func(w *backup.Writer) error { return writeStrong(w, v) })
}

// begin announces the copy of g, unless it exists or the keyspace is being erased.
func (k *Keeper) begin(g system.Generation) bool {
	erases := func(e *system.Erasure) bool { return e.Destroys(g) }
	return !slices.ContainsFunc(k.cfg.Registry.Erasures(), erases) && k.store.begin(g)
}

func (k *Keeper) save(g system.Generation, at position, head backup.Keyspace, body func(*backup.Writer) error) {
	head.Name, head.Mode = g.Name, string(g.Mode)
	err := k.store.save(g, at, func(w io.Writer) error {
		return writeCopy(w, backup.Head{Node: k.cfg.Name, Program: k.cfg.Version, At: k.cfg.Now().UTC()}, head, body)
	})
	if err != nil {
		k.warnUnsaved(g, errors.Join(err, k.store.delete(g)))
	}
}

func (k *Keeper) warnUnsaved(g system.Generation, err error) {
	k.cfg.Logger.Warn("cannot keep a copy of a removed keyspace, so it cannot be restored from this node", "keyspace", g.Name, "err", err)
}

// isSenior reports whether fewer than keepers live replicas that can save a copy are senior to this one.
// Nodes without a disk rank last.
func (k *Keeper) isSenior(name string) bool {
	senior := 0
	for _, m := range k.cfg.Directory.Holders(name) {
		if !m.Alive() || m.Level < protocol.Erasures || m.Record == nil {
			continue
		}
		// Subtracting 1 makes the seniority 0 the highest number.
		if cmp.Or(cmp.Compare(uint64(m.Record.Seniority-1), uint64(k.cfg.Seniority-1)), strings.Compare(m.Name, k.cfg.Name)) < 0 {
			senior++
		}
	}
	return senior < keepers
}

func (k *Keeper) removedHere(g system.Generation) bool {
	r := k.record(g)
	return r != nil && r.Node == k.cfg.Name
}

// record returns the record of g's removal, or nil.
func (k *Keeper) record(g system.Generation) *client.RemovedKeyspace {
	for _, r := range k.cfg.Registry.Removals(g.Name) {
		if system.GenerationOf(&r) == g {
			return &r
		}
	}
	return nil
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

// Erase removes the key of e from the copies that may have an erased value, or deletes them if e erases
// all keys. A copy that it cannot rewrite stays as it is, because it may be the only one.
func (k *Keeper) Erase(e *system.Erasure) (err error) {
	for g, c := range k.store.all() {
		switch {
		case !e.Reaches(g):
		case c.saving:
			err = errors.New("it is still being saved")
		case g == e.Generation && c.follows(e):
		case len(e.Key) == 0:
			err = k.store.delete(g)
		default:
			err = k.rewriteWithout(g, c.position, string(e.Key))
		}
		if err != nil {
			return fmt.Errorf("erase from the copy of the removed keyspace %s, generation %d: %w", g.Name, g.Number, err)
		}
	}
	return nil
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

func (k *Keeper) rewriteWithout(g system.Generation, at position, key string) error {
	return k.store.save(g, at, func(to io.Writer) error {
		old, release, err := k.store.open(g)
		if err != nil {
			return err
		}
		defer release()
		f, err := backup.Read(old)
		if err != nil || len(f.Parts) != 1 {
			return cmp.Or(err, backup.ErrFormat)
		}
		return writeCopy(to, f.Head, f.Parts[0].Keyspace, func(w *backup.Writer) error { return writeWithout(w, f.Parts[0], key) })
	})
}

// Local returns this node's copies of the named keyspace, or of all if name is empty. Only the
// generation and the copies of each result are set.
func (k *Keeper) Local(name string) (all []client.RemovedKeyspace) {
	for g, c := range k.store.all() {
		if name == "" || g.Name == name {
			copies := []client.RemovedCopy{{Node: k.cfg.Name, Writes: c.writes, Bytes: c.size, Saving: c.saving}}
			all = append(all, client.RemovedKeyspace{Name: g.Name, Mode: g.Mode, Generation: g.Number, Copies: copies})
		}
	}
	return all
}

// Locate fills in the copies of each record, by asking all live members. The records must all have the
// given name, unless that is empty.
func (k *Keeper) Locate(ctx context.Context, name string, records []client.RemovedKeyspace) {
	if len(records) == 0 {
		return
	}
	var members []string
	for _, m := range k.cfg.Directory.View().Others() {
		if m.Alive() && m.Level >= protocol.Erasures {
			members = append(members, m.Name)
		}
	}
	found := k.Local(name)
	for _, r := range k.cfg.Forwarder.CallEach(ctx, members, &client.Call{Op: client.OpRemovedKeyspaces, Keyspace: name}) {
		theirs, _ := reply.Document[[]client.RemovedKeyspace](r.Reply, r.Err) // the result lists only the nodes that answer
		found = append(found, theirs...)
	}
	for i := range records {
		r := &records[i]
		r.Copies = []client.RemovedCopy{}
		for j := range found {
			if system.GenerationOf(&found[j]) == system.GenerationOf(r) {
				r.Copies = append(r.Copies, found[j].Copies...)
			}
		}
		slices.SortStableFunc(r.Copies, func(a, b client.RemovedCopy) int { return cmp.Compare(b.Writes, a.Writes) })
	}
}

// Read executes client.OpReadRemoved.
func (k *Keeper) Read(name, cursor string) ([]byte, error) {
	g := system.Generation{Name: name}
	var offset int64
	mode, numbers, _ := strings.Cut(cursor, "/")
	if _, err := fmt.Sscanf(numbers, "%d/%d", &g.Number, &offset); err != nil || offset < 0 {
		return nil, fmt.Errorf("%w: a position in a removed keyspace has the form MODE/GENERATION/OFFSET", client.ErrBadRequest)
	}
	if g.Mode = client.Mode(mode); k.record(g) == nil {
		return nil, fmt.Errorf("%w: the removed keyspace %s was erased, or its history period has ended", client.ErrNotFound, name)
	}
	contents, release, err := k.store.open(g)
	if err != nil {
		return nil, err
	}
	defer release()
	chunk := make([]byte, chunkBytes)
	n, err := contents.ReadAt(chunk, offset)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return chunk[:n], nil
}
