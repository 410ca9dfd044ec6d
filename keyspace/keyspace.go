package keyspace

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sys/cpu"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/gossip/reconcile"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/base/container/shrink"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/keyspace/cells"
	"github.com/meshkv/meshkv/keyspace/feed"
	"github.com/meshkv/meshkv/storage"
)

// Limits of local calls.
const (
	MaxValueBytes = 64 << 10 // maximum value size; package crdt itself allows more
	pageKeys      = 128      // keys read per acquisition of the mutex
)

// A Waker is notified when a keyspace has something to send to a peer. Wake is called
// with the keyspace's mutex held, so it must not block or call the keyspace.
type Waker interface {
	Wake(keyspace string, peer gossip.PeerID)
}

// Env holds the dependencies and state that all keyspaces of a node share.
type Env struct {
	Name   string
	Inc    crdt.Inc
	Self   gossip.PeerID
	Clock  *Clock
	Owners *Owners
	Writer *storage.Writer // nil if the node stores data only in memory
	Waker  Waker           // must not block
	// Closed is called with the processes (incarnations) that a keyspace has learned
	// will never write again. It is called without locks and must not block.
	Closed func(incs []crdt.Inc)
	// Holders returns the names of the live nodes that have a replica of a keyspace,
	// including this node, or nothing if they are not known yet. It is called with the
	// keyspace's mutex held and must not block. If Holders is nil, every live node is
	// assumed to have every keyspace.
	Holders func(keyspace string) []string
	// Children, if not nil, provides [gossip.Config.Plan] for each keyspace. It is called
	// with the keyspace's mutex held.
	Children func(keyspace string, writer crdt.Inc) (names []string, ok bool)
	// Members returns the sorted names of all members registered for a keyspace,
	// including failed members and this node. known is false if the list may still be
	// incomplete. It is called often, without locks, and must not block. If Members is
	// nil, this node is the only member of every keyspace.
	Members func(keyspace string) (names []string, known bool)
	// Level returns the highest protocol level that all members support, or 0 while that
	// is unknown for the members of a keyspace. It is called without locks. If Level is
	// nil, all members run this version.
	Level func(keyspace string) int
	// Syncer acknowledges other nodes' writes once they are on this node's disk. If it
	// is nil, this node never sends such acknowledgements.
	Syncer *Syncer
	Sync   bool // make every local write wait until it is on disk
	Logger *slog.Logger

	// Now reads the node's wall clock. Every time that is passed to a Keyspace
	// must come from the same clock. Nil means time.Now.
	Now func() time.Time

	// Doze, if not nil, lets the goroutine that calls Tick sleep until a keyspace has
	// work. Keyspaces notify it whenever a call may have made their NextDue earlier.
	Doze *TickScheduler

	// Inquire calls [Keyspace.Known] on the node that issued a consistency token, to
	// learn which writes the token covers. The parameter "of" identifies that node by a
	// current or past incarnation, and "life" is the [Keyspace.ReplicaID] of its
	// replica. Inquire returns client.ErrNotFound if that replica no longer exists.
	//
	// If Inquire is nil, tokens can only be verified locally.
	Inquire func(ctx context.Context, keyspace string, of crdt.Inc, life uint32) ([]byte, error)

	// Linked, if not nil, returns the incarnation of the named member if this node has
	// a link to it. A link can exist before the membership protocol reports the member.
	// It must not block.
	Linked func(name string) (inc crdt.Inc, ok bool)

	// Lost, if not nil, is called when a keyspace can no longer write under the current
	// writer ID (incarnation), and [Keyspace.Renew] must be called. It is called
	// without locks and must not block.
	Lost func()
	// Rejected, if not nil, is called with the cells that this node had to drop after
	// being offline for a long time. It is called without locks.
	//
	// While this node was away, the other members stopped tracking the process that
	// wrote the cells. They can no longer tell whether they deleted those cells or
	// never received them, and treat them as deleted.
	Rejected func(keyspace string, cells []*crdt.Cell)

	lastDotsMu sync.Mutex          // protects lastDots
	lastDots   map[string]crdt.Dot // last write ID that this process used in each dropped keyspace, by keyspace ID

	rounds  roundLimiter  // limits the anti-entropy rounds of all keyspaces
	stalled roundLimiter  // likewise, for the rounds with stalled peers
	renewed atomic.Uint64 // the current incarnation after a renewal; if 0, Env.Inc is still current
	queues  budget        // bytes queued for peers
}

func (e *Env) now() time.Time {
	if e.Now == nil {
		return time.Now()
	}
	return e.Now()
}

// A Keyspace is one node's replica of an eventually consistent keyspace. It implements
// [client.Keyspace] and is safe for concurrent use.
type Keyspace struct {
	name string // user-facing name
	id   string // name used by peers and the store; ends in "#N" if the name was removed N times before
	// origin is nonzero only if this keyspace is a mirror, a read-only replica of a
	// strong keyspace. It is the writer ID that all changes from the Raft group carry.
	// See OpenMirror.
	origin crdt.Inc
	env    *Env
	index  *cells.Index
	causal atomic.Bool           // causal order is enabled; see setCausal
	feed   *feed.Feed            // change feed for watches
	rules  atomic.Pointer[rules] // nil until SetSettings is called; stored with mu held

	resolutions *resolutions
	annotated   atomic.Bool // the replica has or had an annotation; see canAnnotate
	level       levelCache

	openedEmpty  bool // the keyspace was empty when it was opened
	partlyFilled bool // the keyspace was opened from an interrupted initial sync

	// The padding avoids false sharing: readers use the fields above, while every write
	// modifies those below.
	_            cpu.CacheLinePad
	mu           sync.Mutex // protects the fields below
	rep          *gossip.Replicator
	lifetimes    *lifetimes
	ephemerals   ownEphemerals                // ephemeral cells that this process wrote
	bounded      shrink.Map[string, struct{}] // keys of bounded counters
	succession   succession
	losers       loserTimes
	local        bool                         // the change in progress comes from a local call, not from a peer
	lost         bool                         // Env.Lost has been told that a new writer ID is needed, and Renew has not been called yet
	nowMs        int64                        // wall time of the change in progress, in Unix milliseconds
	opened       time.Time                    // when the keyspace was opened; has a monotonic reading
	lastExpiryMs int64                        // wall time of the last check for expired cells
	hiddenKeys   shrink.Map[string, struct{}] // keys whose cells are all hidden
	lastSummary  *crdt.Cell                   // the last synthetic cell that represented a set, map or other multi-cell key in the feed; see summaryOf
	changed      chan struct{}                // closed at the next change; nil if no goroutine is waiting
	sweepAt      time.Time
	compaction   compactionPhase
	ticket       storage.Ticket // the store's ticket for the newest change
	diskFailed   bool           // a change could not be persisted and never will be
	tokens       tokenIssuer
	survey       crdt.Survey // cached result of Survey, valid if surveyed is set
	surveyed     bool
	proposed     uint64 // the digest that Propose last computed; 0 if the replica has changed since
	done         bool
	dropped      bool // the keyspace is closed and has also been removed from the store
	suspended    bool // local writes are rejected; see Suspend
	stale        bool // see SetStale
	joining      bool // see SetJoining

	undoLog  *undolog.Log  // nil unless this node keeps the keyspace's history; protected by mu
	repaired bool          // the change in progress concludes an anti-entropy round; protected by mu
	author   author.Author // of the local write in progress; protected by mu

	batchTurn  sync.Mutex // held by the one large batch that may wait for mu; see writeBatch
	acks       *ackTracker
	rate       rateLimiter // limits the rate of puts; protected by mu
	violations violationCounts
	issued     atomic.Uint64
	dueAt      atomic.Int64  // the result of CachedNextDue in Unix nanoseconds, or 0; stored with mu held
	rejected   atomic.Uint64 // number of cells passed to Env.Rejected
}

// Open opens a keyspace from its stored state, and takes ownership of st. The zero
// state is an empty keyspace.
//
// The argument id is usually the keyspace's name. If a keyspace of that name has been
// removed N times before, id is "name#N", and N is called the generation.
func Open(id string, env *Env, st storage.KeyspaceState, now time.Time) *Keyspace {
	return open(id, 0, env, st, now)
}

func open(id string, origin crdt.Inc, env *Env, st storage.KeyspaceState, now time.Time) *Keyspace {
	name, _, _ := strings.Cut(id, "#")
	index := cells.New()
	k := &Keyspace{
		name:        name,
		id:          id,
		origin:      origin,
		env:         env,
		index:       index,
		lifetimes:   newLifetimes(index),
		resolutions: newResolutions(),
		acks:        newAckTracker(),
		tokens:      newTokenIssuer(id),
	}
	k.feed = feed.New(&k.mu, source{k})
	clock := st.Clock
	if clock == nil {
		clock = crdt.NewClock()
	}
	for _, inc := range clock.Incs() {
		if clock.Entry(inc).Closed {
			env.Owners.Set(inc, Owner{Name: env.Owners.Name(inc), State: crdt.OwnerClosed})
		}
	}
	k.level.env, k.level.keyspace = env, name
	k.openedEmpty = st.Len() == 0
	nowMs := now.UnixMilli()
	k.nowMs, k.lastExpiryMs, k.opened = nowMs, nowMs, now
	var unresolved []string
	for _, b := range st.Blocks {
		unresolved = k.lifetimes.addBlock(b, nowMs, unresolved)
	}
	for _, c := range st.Cells {
		if c.Annotation() {
			k.annotated.Store(true)
		}
		if c.Annotation() || c.HidesOlder() {
			unresolved = append(unresolved, c.Key)
		}
		k.lifetimes.add(c, nowMs, env.Owners.Get(c.Dot.Inc).State)
	}
	k.trackBounded(st.Cells, nil)
	k.rep = gossip.New(gossip.Config{
		Plan:        treePlan{k},
		Keyspace:    id,
		Self:        env.Self,
		Seed:        xxhash.Sum64String(id),
		Origin:      origin,
		Budget:      &env.queues,
		Pace:        env.rounds.forKeyspace(id),
		StalledPace: env.stalled.forKeyspace(id),
		Rand:        rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())),

		NoBeacons: k.isSystem(), // every node writes to system keyspaces at startup, so all nodes would send lag heartbeats
	}, crdt.State{
		Inc: env.Writing(), Seq: env.lastSeq(id), Cells: k.index, Clock: clock, Pending: st.Pending, Annotated: k.annotated.Load(),
	}, nil)
	var tree sync.WaitGroup
	tree.Go(func() {
		k.rep.Load(st.Blocks, st.Cells)
		k.partlyFilled = origin == 0 && mostlyProvisional(st, clock)
	})
	k.index.Load(st.Blocks)
	for _, c := range st.Cells {
		k.index.Add(c)
	}
	tree.Wait()
	k.compactFilled()
	for _, key := range unresolved {
		if k.resolutions.get(key) == nil {
			k.resolve(key, nil, nowMs)
		}
	}
	for d := range shrink.Keys(&k.lifetimes.hidden) {
		if key := k.index.ByDot(d).Key; k.keyTakesQuota(key) {
			k.updateHiddenKey(key, k.shownOf(key))
		}
	}
	env.Doze.Notify(nil)
	return k
}

// Name implements client.Keyspace.
func (k *Keyspace) Name() string { return k.name }

// ID returns the name that peers and the store use for the keyspace. Unlike Name, it
// changes when a keyspace is removed and created again; see [Open].
func (k *Keyspace) ID() string { return k.id }

// isSystem reports whether this is a system keyspace, in which nodes publish cluster
// metadata.
func (k *Keyspace) isSystem() bool { return isSystemName(k.name) }

func isSystemName(name string) bool { return strings.HasPrefix(name, "_") }

// Info implements client.Keyspace.
func (k *Keyspace) Info(context.Context) (client.KeyspaceInfo, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	data, _ := k.rep.Root()
	return client.KeyspaceInfo{
		Name:   k.name,
		Mode:   "eventual",
		Keys:   k.index.Keys() - k.hiddenKeys.Len(),
		Cells:  k.index.Len(),
		Bytes:  k.index.Bytes(),
		Digest: hexSum(data),

		Settings:  k.Settings(),
		Invalid:   k.violations.invalid.Load(),
		Conflicts: k.countConflicts(),
	}, nil
}

// Digest implements client.Keyspace.
func (k *Keyspace) Digest(context.Context) (client.Digest, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	data, clock := k.rep.Root()
	return client.Digest{Keyspace: k.name, Digest: hexSum(data), Clock: hexSum(clock), Entries: k.index.Len()}, nil
}

// Root returns the sums from which Digest is formatted. It changes whenever a cell or the clock does.
func (k *Keyspace) Root() (root reconcile.Root) {
	k.mu.Lock()
	defer k.mu.Unlock()
	root.Data, root.Clock = k.rep.Root()
	return root
}

// hexSum formats a digest for display.
func hexSum(s reconcile.Sum) string { return fmt.Sprintf("%016x%08x", s.Hash, s.Count) }

// Chosen reports whether this node is responsible for the tasks that only one member of
// the keyspace performs, such as garbage-collecting the ephemeral cells of processes
// that have ended. Among the live nodes that have a replica, the one with the lowest
// hash of (keyspace, node name) is chosen.
func (k *Keyspace) Chosen() bool {
	var holders []string
	if k.env.Holders != nil {
		holders = k.env.Holders(k.name)
	}
	if len(holders) == 0 {
		holders = k.env.Owners.Alive()
	}
	lowest, best := "", uint64(0)
	for _, name := range holders {
		if h := xxhash.Sum64String(k.name + "\x00" + name); lowest == "" || h < best {
			lowest, best = name, h
		}
	}
	return lowest == k.env.Name
}
