package keyspace

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/bridge"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/storage"
)

// A mirror is a read-only replica of a strong keyspace. Each voter of the Raft group
// feeds changes from its state machine into its own mirror, and gossip carries them to
// the other nodes. A mirror is read, watched and repaired by anti-entropy like any
// other Keyspace, but rejects local writes.
//
// All changes carry the same writer ID, the origin, which stands for the Raft group
// rather than for a process (see package bridge). The origin never ends, so membership
// changes do not affect a mirror, and the cleanup after ended writers never runs. No
// cell of a mirror expires or is ephemeral.
//
// A mirror contains every change up to its MirrorPosition, and possibly some later
// changes that arrived out of order. A key never reverts to an older value.

// MirrorSuffix ends the name of every mirror, the read-only replica of a strong
// keyspace. No other keyspace name contains it.
const MirrorSuffix = "~strong"

// feedCells is the number of cells that FeedState applies per acquisition of the mutex.
const feedCells = 256

// MirrorName returns the name of the mirror of a strong keyspace.
func MirrorName(strong string) string { return strong + MirrorSuffix }

// MirrorGeneration returns the number that follows the '#' in a mirror's ID. It
// combines two counters of the strong keyspace: the generation, which increases when
// the keyspace is removed, and the epoch, which increases when it is recovered or
// restored. MirrorGeneration returns an error if either counter exceeds 32 bits, which
// is far beyond their values in practice.
func MirrorGeneration(gen, epoch uint64) (uint64, error) {
	if gen>>32 != 0 || epoch>>32 != 0 {
		return 0, fmt.Errorf("%w: cannot create a read-only replica of a strong keyspace whose removal count is %d and whose recovery count is %d: both must be below 2^32", client.ErrTooLarge, gen, epoch)
	}
	return gen<<32 | epoch, nil
}

// OpenMirror is like Open, but opens a mirror: a read-only replica of a strong
// keyspace. The argument origin is the incarnation that represents the Raft group as
// the mirror's only writer. The id consists of MirrorName, '#' and MirrorGeneration. It
// must be the same on all nodes, and must change whenever the origin does. OpenMirror
// returns client.ErrBadRequest if the stored state was written by another origin.
func OpenMirror(id string, origin crdt.Inc, env *Env, st storage.KeyspaceState, now time.Time) (*Keyspace, error) {
	if origin == 0 {
		return nil, fmt.Errorf("%w: cannot open read-only replica %s: the origin argument of OpenMirror must not be 0", client.ErrBadRequest, id)
	}
	if st.Clock != nil {
		for _, inc := range st.Clock.Incs() {
			if inc != origin {
				return nil, fmt.Errorf("%w: cannot open a read-only replica: keyspace %s on disk is not a mirror of origin %s, the Raft group that it should replicate", client.ErrBadRequest, id, origin)
			}
		}
	}
	return open(id, origin, env, st, now), nil
}

// Origin returns the writer ID of all changes in a mirror (a read-only replica of a
// strong keyspace), or 0 if the keyspace is not a mirror.
func (k *Keyspace) Origin() crdt.Inc { return k.origin }

// strongName returns the name of the strong keyspace that k mirrors.
func (k *Keyspace) strongName() string { return strings.TrimSuffix(k.name, MirrorSuffix) }

// awaitWritable waits until the replica has seen every write that the given consistency
// token covers, so that a new write is ordered after them. It fails on a mirror, which
// is read-only.
func (k *Keyspace) awaitWritable(ctx context.Context, after client.Token) error {
	if k.origin != 0 {
		return fmt.Errorf("%w: keyspace %s is a read-only mirror of a strong keyspace; write through %s instead", client.ErrDenied, k.name, k.strongName())
	}
	return k.Await(ctx, after)
}

// strongFields returns the version of a mirrored entry, which is the revision of its
// last change, and its expiry time. Both are zero if the cell cannot be decoded.
func strongFields(c *crdt.Cell) (version client.Version, expires time.Time) {
	e, _ := bridge.Entry(c)
	if e.Expires != 0 {
		expires = time.UnixMilli(e.Expires)
	}
	return client.Version{Seq: uint64(e.Mod)}, expires
}

// Feed applies ops to a mirror and gossips them to peers. The ops come from bridge.Ops,
// for changes that this node's state machine has applied. Duplicate ops are ignored, so
// every voter feeds its mirror, not only the leader. Feed does not block.
//
// On error, no op was applied. client.ErrOverloaded means that the disk is too slow,
// and the caller should catch up later with FeedState. client.ErrUnavailable means that
// this node no longer has the keyspace.
func (k *Keyspace) Feed(now time.Time, ops []*crdt.Op) error {
	if k.env.pauses(k.name) {
		return fmt.Errorf("%w: the disk is too slow for the changes of keyspace %s, so this node's read-only replica is falling behind", client.ErrOverloaded, k.strongName())
	}
	return k.supply(now, func() error { return k.rep.Feed(now, ops) })
}

// supply runs call, which passes changes or a snapshot to a mirror, under the
// keyspace's mutex. If the mirror has been dropped, it returns client.ErrUnavailable
// instead.
func (k *Keyspace) supply(now time.Time, call func() error) error {
	err := fmt.Errorf("%w: this node no longer holds keyspace %s", client.ErrUnavailable, k.name)
	k.drive(now, func() { err = call() })
	return err
}

// A MirrorState is an immutable snapshot of a strong keyspace after change number Seq.
// It is safe for concurrent reads. bridge.State implements it.
type MirrorState interface {
	Seq() uint64
	// Cells yields each live cell for whose sequence number the function wanted returns
	// true.
	Cells(wanted func(seq uint64) bool) iter.Seq[*crdt.Cell]
	// Holds reports whether c is a live cell.
	Holds(c *crdt.Cell) bool
}

// FeedState brings a mirror up to date with a snapshot of this node's Raft state
// machine. A voter uses it when some changes were not passed to Feed.
//
// Missing cells are added page by page. Cells that are absent from the snapshot are
// removed in one step at the end. Changes newer than the snapshot are kept, so an old
// snapshot has no effect. FeedState scans all of the mirror and the snapshot, but holds
// the mutex only to apply the differences.
//
// Calls must not overlap. FeedState fails with ctx.Err() or with the same errors as
// Feed. After an error, the mirror is still consistent and the caller may retry.
func (k *Keyspace) FeedState(ctx context.Context, st MirrorState) error {
	var before gossip.Before
	err := k.supply(k.env.now(), func() (err error) {
		before, err = k.rep.BeginState()
		return err
	})
	if err != nil {
		return err
	}
	defer func() { k.drive(k.env.now(), k.rep.AbortState) }() // no effect unless FeedState returns early
	page := make([]*crdt.Cell, 0, feedCells)
	supply := func() error {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := waitWhile(ctx, func() bool { return k.env.pauses(k.name) }); err != nil {
			return err
		}
		now := k.env.now()
		err := k.supply(now, func() error { return k.rep.SupplyState(now, page) })
		page = page[:0]
		return err
	}
	for c := range st.Cells(func(seq uint64) bool { return !before.Knows(seq) }) {
		if page = append(page, c); len(page) == feedCells {
			if err := supply(); err != nil {
				return err
			}
		}
	}
	if err := supply(); err != nil {
		return err
	}
	seq := st.Seq()
	dead := before.Dead(seq, st.Holds)
	now := k.env.now()
	return k.supply(now, func() error { return k.rep.EndState(now, seq, dead, st.Holds) })
}

// StopFeeding records that this node no longer passes Raft changes to this read-only
// replica, because the node is no longer a voter. The replica then gets its changes
// from peers.
func (k *Keyspace) StopFeeding(now time.Time) {
	k.drive(now, func() { k.rep.StopFeeding() })
}

// Announce sends the strong keyspace's latest change number and revision to the other
// mirrors. The leader calls it at least once per second, even while nothing changes, so
// that each mirror can tell how stale it is.
func (k *Keyspace) Announce(now time.Time, seq, revision uint64) {
	k.drive(now, func() { k.rep.Announce(now, seq, revision) })
}

// A MirrorPosition describes how up to date a mirror is.
type MirrorPosition struct {
	// Seq is the change number up to which the mirror has every change.
	Seq uint64
	// Behind is the number of later changes that are known to exist.
	Behind uint64
	// Revision is a revision that the mirror has reached, or 0 if unknown.
	Revision uint64
	// AsOf is the time, by the leader's clock, up to which the mirror has every change.
	// It is zero if unknown.
	AsOf time.Time
}

// MirrorPosition returns the mirror's position, or the zero value if the keyspace is
// not a mirror.
func (k *Keyspace) MirrorPosition() MirrorPosition {
	k.mu.Lock()
	p := k.rep.MirrorPosition()
	k.mu.Unlock()
	out := MirrorPosition{Seq: p.Seq, Behind: p.Newest - p.Seq, Revision: p.Reached.Revision}
	if p.Reached.At != 0 {
		out.AsOf = time.UnixMilli(p.Reached.At.WallMs())
	}
	return out
}
