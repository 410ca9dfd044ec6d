package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/replica"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/system"
)

const (
	// defaultStrongRetention is the default of node.Config.StrongHistory.
	defaultStrongRetention = time.Hour
	// orphanPeriod is how long a server keeps the log of a replica that has moved elsewhere, so that
	// the new replica can inherit it. It also covers the time that a replica takes to open.
	orphanPeriod = 10 * time.Minute
	// maxClockLead is how far the timestamps of a strong keyspace may be ahead of this node's clock.
	// They never go backward, so after a write with a fast clock they say nothing about time.
	maxClockLead = 5 * time.Second

	// strongGenerations is the lowest generation in the ID of a strong keyspace.
	strongGenerations = 1 << 62
)

// StrongID returns the ID under which the keyspace registry holds the history settings of a strong
// keyspace. Its generation identifies the placement table and the keyspace's generation there, and
// is beyond those of eventual keyspaces.
func (k *Keeper) StrongID(name string) (id holdings.ID, exists bool) {
	e, _ := k.cfg.Strong.Entry(name)
	return strongID(e)
}

// StrongSettings returns the settings of a strong keyspace, which has only a history period.
func (k *Keeper) StrongSettings(name string) (settings client.KeyspaceSettings) {
	if id, exists := k.StrongID(name); exists {
		settings, _ = k.cfg.Registry.Settings(context.Background(), id) // fails only if the context is done
	}
	return settings
}

func strongID(e host.Entry) (id holdings.ID, exists bool) {
	name := e.Keyspace.Name
	if name == "" || e.Keyspace.Removed || e.Keyspace.Shared || name == host.System {
		return id, false
	}
	return holdings.ID{Name: name, Gen: strongGeneration(e.Cluster, e.Keyspace.Gen)}, true
}

func strongGeneration(cluster string, gen uint64) uint64 {
	return strongGenerations | (xxhash.Sum64String(cluster)+gen)%strongGenerations
}

func isStrong(id holdings.ID) bool { return id.Gen >= strongGenerations }

func (k *Keeper) strongRetention(id holdings.ID) time.Duration {
	if settings, _ := k.cfg.Registry.Settings(context.Background(), id); settings.History != "" {
		return settings.HistoryRetention()
	}
	return cmp.Or(k.cfg.StrongRetention, defaultStrongRetention)
}

// reviewStrong keeps the history of the local Raft replicas until ctx is done.
func (k *Keeper) reviewStrong(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-k.strongDue:
			k.reviewStrongOnce(ctx)
		}
	}
}

func (k *Keeper) reviewStrongOnce(ctx context.Context) {
	followed := make(map[*undolog.Log]bool)
	for name := range k.cfg.Strong.Entries() {
		log, err := k.follow(ctx, name)
		if followed[log] = true; err != nil && ctx.Err() == nil {
			k.cfg.Logger.Debug("cannot record the history of a strong keyspace; will retry", "keyspace", name, "err", err)
		}
	}
	k.strongMu.Lock()
	defer k.strongMu.Unlock()
	orphaned := make(map[*undolog.Log]time.Time)
	for _, l := range k.store.Logs() {
		id := idOf(l)
		if !isStrong(id) || followed[l] || k.retainRemoved(l) {
			continue
		}
		since := cmp.Or(k.orphaned[l], time.Now())
		current, _ := k.StrongID(id.Name)
		_, known := k.cfg.Strong.Entry(id.Name)
		if obsolete := known && (id != current || l.Name() != k.logName(id)); obsolete || time.Since(since) > orphanPeriod {
			l.Delete()
		} else {
			orphaned[l] = since
		}
	}
	k.orphaned = orphaned
}

// follow makes the log of a strong keyspace follow its local replica, and returns the log. The
// result is nil if there is no such replica, or if the history is turned off.
func (k *Keeper) follow(ctx context.Context, name string) (*undolog.Log, error) {
	k.strongMu.Lock()
	defer k.strongMu.Unlock()
	r, entry := k.cfg.Strong.Replica(name)
	id, exists := strongID(entry)
	if !exists || k.store == nil {
		return nil, nil
	}
	file, retention := k.logName(id), k.strongRetention(id)
	log := k.store.Log(file)
	if log == nil || retention == 0 {
		r.Follow(0, nil)
	}
	if retention == 0 {
		return nil, nil
	}
	if log = k.store.Open(file); log == nil {
		return nil, undolog.ErrErased
	}
	if log.SetRetention(retention); r.Followed() {
		return log, nil
	}
	k.heirs.add(log)
	return log, k.catchUp(ctx, log, r, k.cfg.Registry.HistoryErasure(id) != system.NeverErased)
}

// catchUp records the revisions that r has in memory and log lacks, and then has log follow r. If
// erased is set, a new log starts with the next revision.
func (k *Keeper) catchUp(ctx context.Context, log *undolog.Log, r *replica.Replica, erased bool) error {
	recorded, err := log.LastRevision()
	if err != nil {
		return err
	}
	last := machine.Revision(recorded)
	if _, started := log.Reach(); !started {
		if erased { // the replica must not apply a revision from before the erasure later
			if _, err := r.Read(ctx); err != nil {
				return err
			}
		}
		last = k.skip(log, r.View(), erased)
	}
	record := func(rev machine.Revision, changes []*machine.Change, by author.Author) {
		k.record(log, rev, changes, by)
	}
	for following := false; !following && ctx.Err() == nil; log.Flush() {
		if last, following, err = r.Follow(last, record); errors.Is(err, machine.ErrCompacted) {
			last = k.skip(log, r.View(), false)
		}
	}
	return ctx.Err()
}

// skip makes log continue with the oldest revision in view or, if all is set, after the newest. It
// returns the revision before that.
func (k *Keeper) skip(log *undolog.Log, view *machine.View, all bool) machine.Revision {
	st := view.Status()
	last, atMs := st.Revision, k.cfg.Now().UnixMilli()
	if oldest, _ := view.Events(st.Compacted, 1); len(oldest) > 0 && !all {
		last, atMs = oldest[0].Revision-1, oldest[0].Modified.WallMs()-1
	}
	log.SkipTo(uint64(last), atMs, last <= 1 && st.Compacted <= 1)
	return last
}

// record appends a revision to log. Keys that expire have no author.
func (k *Keeper) record(log *undolog.Log, rev machine.Revision, changes []*machine.Change, by author.Author) {
	if len(changes) == 0 {
		log.AdvanceTo(uint64(rev))
	}
	for len(changes) > 0 {
		r, expired := undolog.Revision{Number: uint64(rev), AtMs: changes[0].Modified.WallMs()}, changes[0].Expired
		if !expired {
			r.Author = by
		}
		for ; len(changes) > 0 && changes[0].Expired == expired; changes = changes[1:] {
			if e := changes[0].Prev; e != nil {
				r.Removed = append(r.Removed, cellOf(e))
			}
			if e := changes[0].Next; e != nil {
				r.Added = append(r.Added, &crdt.Cell{Key: e.Key, Dot: dotOf(e)})
			}
		}
		log.AppendRevision(r)
	}
}

// openStrong prepares r for a read of a strong keyspace.
func (k *Keeper) openStrong(ctx context.Context, r *reader) error {
	name := r.call.Keyspace
	space, ok := k.cfg.Strong.Local(name)
	if !ok {
		return fmt.Errorf("%w: server %s has no replica of keyspace %s", client.ErrUnavailable, k.cfg.Name, name)
	}
	view, err := space.Snapshot(ctx)
	if err == nil {
		r.log, err = k.follow(ctx, name)
	}
	r.space, r.source = space, strongSource{view}
	if err == nil && r.log == nil {
		return errNoHistory(name, "its history is turned off")
	}
	return err
}

// checkClock adds a gap to c if a wrong clock has dated all of its changes in the future.
func checkClock(c *undolog.Coverage, now time.Time) {
	if c.LastMs > now.Add(maxClockLead).UnixMilli() && c.FirstMs > now.UnixMilli() {
		c.Gap, c.Whole = "a node with a wrong clock has dated the later changes in the future, so their times are unknown", false
		c.Gaps = append(c.Gaps, undolog.Gap{FromMs: c.FromMs, ToMs: c.LastMs, Reason: "a node with a wrong clock has dated the changes in the future"})
	}
}
