package host

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/consensus/replica"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// controlTick is how often the controller looks for groups that are due for a
	// check.
	controlTick = time.Second
	// idleCheckInterval is how often the controller checks a group that needs no
	// change. All such groups are checked at the same moment, so that idle servers wake
	// up only once.
	idleCheckInterval = 15 * time.Second
	// maxConcurrentChecks limits how many groups are queried at the same time.
	maxConcurrentChecks = 8
	// publishEvery is how often all entries are published again, because Config.Publish
	// may lose some.
	publishEvery = 15 * time.Second
	// stepTimeout limits one step of a membership change.
	stepTimeout = 10 * time.Second
)

// controlLoop runs followTable whenever this server has a replica of the placement table.
func (h *Host) controlLoop() {
	for h.ctx.Err() == nil {
		var r *replica.Replica
		if h.await(h.ctx, func() bool { r = h.serving[h.groups[System]]; return r != nil }) != nil {
			return
		}
		h.followTable(r)
	}
}

// followTable passes each change in r, the local replica of the placement table, to
// Learn. While r is the leader, followTable also runs a controller, which manages the
// members of all Raft groups. It returns when r is closed.
func (h *Host) followTable(r *replica.Replica) {
	ctx, cancel := context.WithCancel(h.ctx)
	var work sync.WaitGroup
	defer work.Wait()
	defer cancel()
	work.Go(func() {
		// Stop the controller as soon as r starts closing. Loss of leadership would
		// stop it too, but r may remain the leader until its leadership transfer
		// finishes.
		defer cancel()
		h.learnTable(ctx, r)
	})
	r.Group().Lead(ctx, func(ctx context.Context, _ uint64) { newController(h, r).run(ctx) })
}

// learnTable watches the local replica of the placement table and passes every entry to
// Learn, until ctx is done or r is closed.
func (h *Host) learnTable(ctx context.Context, r *replica.Replica) {
	for ctx.Err() == nil {
		// After a restart, Raft replays old entries. Wait for a linearizable read, so
		// that we start from the current state.
		if _, err := r.Read(ctx); errors.Is(err, group.ErrClosed) {
			return
		} else if err != nil {
			continue // Read has already waited, so this does not spin
		}
		view, w := r.WatchState(keyspacesPrefix)
		all, err := h.entriesOf(view)
		if err != nil {
			h.log.Error("failed to read the placement table", "err", err)
		}
		for _, e := range all {
			h.Learn(e)
		}
		for {
			changes, err := w.Next(ctx)
			if err != nil {
				break // compacted or closed: start over from the current state
			}
			for _, c := range changes {
				if c.Next == nil {
					continue
				}
				e, err := h.entryOf(c.Next)
				if err != nil {
					h.log.Error("failed to read the placement table", "err", err)
					continue
				}
				h.Learn(e)
			}
		}
		w.Close()
	}
}

// A controller runs on the placement leader. It publishes the placement entries to all
// nodes, and executes the membership changes that placement.Policy decides.
//
// The goroutine that calls run owns the controller's fields. Each check of a group runs
// in a goroutine of its own, and sends its result on the channel results.
type controller struct {
	h               *Host
	r               *replica.Replica
	started         time.Time
	current         bool // entries and servers are up to date with the placement table
	entries         []Entry
	servers         []placement.Server
	lastFullPublish time.Time
	published       map[string]Entry     // last published entry, by keyspace
	due             map[string]time.Time // time of the next check, by keyspace
	checkedRevision map[string]uint64    // entry revision at the last check, by keyspace
	results         chan checkResult     // receives the result of each finished check
	checking        map[string]bool
	initialized     bool                // initialize has succeeded
	liveness        map[string]liveness // each server's last known state, by name
}

type checkResult struct {
	keyspace string
	revision uint64
	servers  []placement.Server // the server list that the check used
	next     time.Time
}

func newController(h *Host, r *replica.Replica) *controller {
	return &controller{
		h: h, r: r, started: time.Now(), published: make(map[string]Entry), due: make(map[string]time.Time), checkedRevision: make(map[string]uint64),
		results: make(chan checkResult, maxConcurrentChecks), checking: make(map[string]bool), liveness: make(map[string]liveness),
	}
}

func (c *controller) run(ctx context.Context) {
	var work sync.WaitGroup
	defer work.Wait()
	ticker := time.NewTicker(controlTick)
	defer ticker.Stop()
	w, changed := c.watch(ctx, &work)
	defer w.Close()
	for {
		if c.isDue(time.Now()) {
			if view, err := c.r.Read(ctx); err == nil { // confirms that this server was still the leader at the time of the read
				if !c.initialized {
					c.initialize(ctx, view)
				}
				c.round(ctx, view, &work)
			}
		}
		for again := false; !again; {
			select {
			case <-ctx.Done():
				return
			case res := <-c.results:
				c.finishCheck(res)
				// A check asks to be repeated immediately if it changed the entry or
				// the group, so read the placement table again.
				if again = !res.next.After(time.Now()); !again {
					c.startDueChecks(ctx, time.Now(), &work)
				}
			case <-changed:
				c.current, again = false, true
			case <-ticker.C:
				c.pollLiveness()
				again = true
			}
		}
	}
}

// liveness is a server's state according to gossip membership.
type liveness struct {
	alive, left bool
}

// pollLiveness makes every keyspace due for a check when a server has failed, returned
// or left.
func (c *controller) pollLiveness() {
	for _, s := range c.servers {
		alive, since := c.h.cfg.Alive(s.Name)
		now := liveness{alive: alive, left: !alive && since.IsZero()}
		if c.liveness[s.Name] != now {
			c.liveness[s.Name] = now
			clear(c.checkedRevision)
		}
	}
}

// isDue reports whether the controller has work to do: loading or publishing the
// placement table, or checking a group.
func (c *controller) isDue(now time.Time) bool {
	return !c.current || !c.initialized || c.republishDue(now) || slices.ContainsFunc(c.entries, func(e Entry) bool { return c.needsCheck(now, e) })
}

func (c *controller) republishDue(now time.Time) bool {
	return now.Sub(c.lastFullPublish) >= publishEvery
}

// needsCheck reports whether e describes a Raft group that is due for a check and is
// not being checked already.
func (c *controller) needsCheck(now time.Time, e Entry) bool {
	name := e.Keyspace.Name
	return !c.checking[name] && !e.Keyspace.Removed && e.Keyspace.Log == "" && (c.checkedRevision[name] != e.Revision || !now.Before(c.due[name]))
}

// nextIdleCheck returns the next time at which the groups that need no change are
// checked.
func (c *controller) nextIdleCheck(now time.Time) time.Time {
	return c.started.Add(now.Sub(c.started).Truncate(idleCheckInterval) + idleCheckInterval)
}

// watch returns a channel that is signaled whenever the placement table changes. The caller
// must close the watcher.
func (c *controller) watch(ctx context.Context, work *sync.WaitGroup) (*replica.Watcher, <-chan struct{}) {
	_, w := c.r.WatchState("")
	changed := make(chan struct{}, 1)
	work.Go(func() {
		for {
			if _, err := w.Next(ctx); err != nil && !errors.Is(err, machine.ErrCompacted) {
				return
			}
			wait.Notify(changed)
		}
	})
	return w, changed
}

func (c *controller) finishCheck(res checkResult) {
	delete(c.checking, res.keyspace)
	if slices.Equal(res.servers, c.servers) { // otherwise the result is stale, and the group stays due
		c.due[res.keyspace], c.checkedRevision[res.keyspace] = res.next, res.revision
	}
}

// initialize performs the first tasks of a new placement leader. After a failure, run
// calls it again.
func (c *controller) initialize(ctx context.Context, view *machine.View) {
	err := c.storeSystemEntry(ctx)
	if err == nil {
		err = c.renew(ctx, view)
	}
	if err != nil && ctx.Err() == nil {
		c.h.log.Warn("failed to initialize the placement table after becoming its leader; will retry", "err", err)
	}
	c.initialized = err == nil
}

// renew rewrites the placement entries after a disaster recovery of the placement table
// itself. The recovery may have lost recent updates that other servers still have
// cached. Rewriting gives each entry a higher revision, so that it supersedes those
// cached versions. renew also adds the entries that the table lost entirely but this server
// knows.
func (c *controller) renew(ctx context.Context, view *machine.View) error {
	all, err := c.h.entriesOf(view)
	if err != nil {
		return err
	}
	now := uint64(view.Status().Revision)
	inTable := map[string]bool{System: true}
	for _, e := range all {
		inTable[e.Keyspace.Name] = true
		if machine.SameEpoch(e.Revision, now) {
			continue
		}
		// This server may know a version of the entry that the placement table lost,
		// and other servers may have acted on that version. Keep the newer of the two.
		k := e.Keyspace
		if known, ok := c.h.Entry(k.Name); ok {
			if own := known.Keyspace.WithoutLog(); isNewer(&own, &k) {
				k = own
			}
		}
		if _, _, err := c.h.writeEntry(ctx, c.r, k, e.Revision); err != nil {
			return err
		}
	}
	for _, e := range c.h.sortedEntries() {
		if inTable[e.Keyspace.Name] || machine.SameEpoch(e.Revision, now) {
			continue
		}
		if _, _, err := c.h.writeEntry(ctx, c.r, e.Keyspace, 0); err != nil {
			return err
		}
	}
	return nil
}

// isNewer reports whether a is a newer state of a keyspace than b, judging by their
// contents rather than their revisions.
func isNewer(a, b *placement.Keyspace) bool {
	toInt := func(yes bool) int {
		if yes {
			return 1
		}
		return 0
	}
	return cmp.Or(cmp.Compare(a.Gen, b.Gen), toInt(a.Removed)-toInt(b.Removed), cmp.Compare(a.Epoch, b.Epoch), toInt(a.Started)-toInt(b.Started), cmp.Compare(a.Index, b.Index),
		cmp.Compare(a.Floor.Value, b.Floor.Value)) > 0
}

// storeSystemEntry writes the entry that describes the system group to the placement
// table, unless it was already written since the last recovery.
func (c *controller) storeSystemEntry(ctx context.Context) error {
	e, ok := c.h.Entry(System)
	if !ok {
		return nil
	}
	_, err := c.h.updateEntry(ctx, System, func(_ *machine.View, old Entry, existed bool) (placement.Keyspace, error) {
		if existed && old.Keyspace.Epoch >= e.Keyspace.Epoch {
			return old.Keyspace, nil
		}
		return e.Keyspace, nil
	})
	return err
}

// round loads the placement table from view, publishes new entries, and starts the
// checks that are due.
func (c *controller) round(ctx context.Context, view *machine.View, work *sync.WaitGroup) {
	now := time.Now()
	all, err := c.h.entriesOf(view)
	var servers []placement.Server
	if err == nil {
		servers, err = serversOf(view)
	}
	if err != nil {
		c.h.log.Error("failed to read the placement table", "err", err)
		return
	}
	if !slices.Equal(servers, c.servers) {
		clear(c.checkedRevision) // the servers changed, so check every group again
	}
	c.entries, c.servers, c.current = all, servers, true
	republish := c.republishDue(now)
	if republish {
		c.lastFullPublish = now
		// An entry that the table has lost may arrive after renew, from the other side of a partition.
		lost := func(e Entry) bool { return !machine.SameEpoch(e.Revision, uint64(view.Status().Revision)) }
		c.initialized = c.initialized && (c.h.healer == nil || !slices.ContainsFunc(c.h.sortedEntries(), lost))
	}
	logs := make(map[string]Entry)
	for _, e := range all {
		if e.Keyspace.Shared {
			logs[e.Keyspace.Name] = e
		}
	}
	for _, e := range all {
		name := e.Keyspace.Name
		if log, ok := logs[e.Keyspace.Log]; ok {
			e = e.withLog(log)
		}
		if (republish || e.After(c.published[name])) && c.h.cfg.Publish != nil {
			c.h.cfg.Publish(e)
			c.published[name] = e
		}
	}
	c.growSystemGroup(ctx)
	c.forgetDeparted(ctx, view)
	c.startDueChecks(ctx, now, work)
}

// growSystemGroup raises the system group's voter count to placement.CatalogVoters. A
// failed write is retried in the next round.
func (c *controller) growSystemGroup(ctx context.Context) {
	i := slices.IndexFunc(c.entries, func(e Entry) bool { return e.Keyspace.Name == System })
	if i < 0 {
		return
	}
	all := make([]placement.Keyspace, len(c.entries))
	for i, e := range c.entries {
		all[i] = e.Keyspace
	}
	k := all[i]
	if k.Voters = placement.CatalogVoters(k, all); k.Voters == all[i].Voters {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	if _, _, err := c.h.writeEntry(ctx, c.r, k, c.entries[i].Revision); err != nil {
		c.h.log.Warn("failed to increase the number of Raft voters that store the placement table; will retry", "voters", k.Voters, "err", err)
	}
}

// plan returns the next membership action for a group. Before it adds a replica, it
// checks that the target server answers with the expected disk ID.
//
// Gossip liveness is not enough, because the node may have restarted as a non-server or
// with another disk. The new replica would then never catch up. It would block all
// other changes until it timed out, and would then be chosen again.
func (c *controller) plan(ctx context.Context, k placement.Keyspace, observed placement.Observation, servers []placement.Server) placement.Action {
	unreachable := make(map[string]bool)
	alive := func(server string) (bool, time.Time) {
		if unreachable[server] {
			return false, time.Now()
		}
		return c.h.cfg.Alive(server)
	}
	for { // terminates, because each pass excludes at least one more server
		a := c.h.cfg.Policy.Next(time.Now(), k, observed, servers, alive)
		excluded := len(unreachable)
		if a.Do == placement.Record && k.Change == nil && a.Keyspace.Change != nil {
			for _, r := range a.Keyspace.Change.Add {
				if heard, _ := c.h.probe(ctx, r.ID); !heard {
					unreachable[r.Server] = true
				}
			}
		}
		if len(unreachable) > excluded {
			continue
		}
		if a.Do == placement.None && excluded > 0 {
			a.Wait = time.Now().Add(contactFresh)
		}
		return a
	}
}

// startDueChecks starts a check of each group that is due, using the entries from the
// last round. A stale entry is harmless, because writes to the placement table are
// conditional on its revision.
func (c *controller) startDueChecks(ctx context.Context, now time.Time, work *sync.WaitGroup) {
	servers := c.servers
	for _, e := range c.entries {
		if len(c.checking) >= maxConcurrentChecks {
			return
		}
		if !c.needsCheck(now, e) {
			continue
		}
		c.checking[e.Keyspace.Name] = true
		work.Go(func() {
			next := c.check(ctx, e, servers)
			select {
			case c.results <- checkResult{e.Keyspace.Name, e.Revision, servers, next}:
			case <-ctx.Done():
			}
		})
	}
}

// check fetches the state of e's Raft group from its leader, executes the next
// membership action, and returns when to check the group again.
func (c *controller) check(ctx context.Context, e Entry, servers []placement.Server) time.Time {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	observed, err := c.h.fetchObservation(ctx, e)
	if err != nil {
		observed = placement.Observation{}
	}
	c.h.probeMembers(ctx, &observed)
	a := c.plan(ctx, e.Keyspace, observed, servers)
	soon := time.Now().Add(controlTick)
	switch a.Do {
	case placement.None:
		// Check again by this time at the latest, because servers come and go.
		next := c.nextIdleCheck(time.Now())
		if !a.Wait.IsZero() && a.Wait.Before(next) {
			return a.Wait
		}
		return next
	case placement.Record:
		if _, _, err := c.h.writeEntry(ctx, c.r, a.Keyspace, e.Revision); err != nil {
			c.warn(ctx, "failed to update the placement entry of a strong keyspace; will retry", "keyspace", e.Keyspace.Name, "err", err)
			return soon
		}
		return time.Now() // the next step can follow immediately
	}
	c.h.log.Info("changing group membership", "keyspace", e.Keyspace.Name, "step", a.Do, "replica", a.Replica.ID)
	s := step{Group: e.Keyspace.Group(), Do: a.Do, Replica: a.Replica, Index: a.Index}
	if a.Do == placement.AddLearner {
		c.h.sendToMembers(ctx, e) // so that the new server opens its replica
	}
	if _, err := atLeader[bool](ctx, c.h, e, callStep, s); err != nil {
		c.warn(ctx, "membership change step failed in a Raft group; will retry", "keyspace", e.Keyspace.Name, "step", a.Do, "replica", a.Replica.ID, "err", err)
		return soon
	}
	return time.Now()
}

// warn logs a failed step, unless it failed because this server has handed over its leadership.
func (c *controller) warn(ctx context.Context, msg string, args ...any) {
	if !errors.Is(ctx.Err(), context.Canceled) {
		c.h.log.Warn(msg, args...)
	}
}
