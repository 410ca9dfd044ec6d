package incarnation

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/system"
)

// The SWIM membership protocol removes (reaps) a member that has been failed for
// ReapAfter. But its timers exist only in memory, and a node that starts later never
// learns of members that have already failed. If the surviving nodes restart more often
// than ReapAfter, a dead member would never be reaped.
//
// To fix that, one node publishes the time at which each member went absent. Every node
// uses those times to list the absent members as failed, and to reap them after
// ReapAfter.

const (
	// absencesKey is the key of the absenceRecord in the system keyspace _seals. The
	// other keys there are keyspace IDs. Older versions therefore read this key as the
	// ID of a system keyspace that they do not know, and ignore it.
	absencesKey = "_absences"
	// maxAbsences is the maximum number of entries in the record, which keeps it below
	// the size limit of a value. Any further absent members are added once older
	// entries have been reaped.
	maxAbsences = 1500
	// absencesInterval is the minimum time between two updates of the record.
	absencesInterval = time.Minute
)

// An absenceRecord holds the time at which each incarnation became absent, in Unix
// milliseconds.
type absenceRecord struct {
	Since map[hex64]int64 `json:"since"`
}

// absences tracks the incarnations (runs of nodes) that have failed but have not been
// removed from the cluster yet. Only count is safe for concurrent use.
type absences struct {
	cfg        *SealerConfig
	noticed    map[crdt.Inc]time.Time // when this process first found each incarnation absent
	published  time.Time              // when this node last published the record
	unreported unreportedMembers      // as of the last step
	found      absenceScan
	count      atomic.Int64 // absent incarnations as of the last step, including those beyond maxAbsences
}

// An absenceScan holds the writers of the member directory that are neither alive nor closed.
type absenceScan struct {
	view   *peers.View // with owners, the state that was scanned
	owners uint64

	incs []crdt.Inc
}

// scan updates a.found, unless neither the view nor any incarnation's state has changed.
func (a *absences) scan() {
	view, owners := a.cfg.Directory.View(), a.cfg.Env.Owners
	if view != a.found.view || owners.Version() != a.found.owners {
		a.found = absenceScan{view: view, owners: owners.Version()}
		a.found.incs = slices.DeleteFunc(a.cfg.System.Members.Unclosed(), func(inc crdt.Inc) bool { return owners.Get(inc).State != crdt.OwnerFailed })
	}
}

// unreportedMembers holds the incarnations that are in the member directory, but that SWIM
// has not reported for a whole step.
//
// SWIM retransmits each update only a few times, so some members miss it, and many do in a
// mass start. Its own repair, the periodic push/pull, takes minutes in a large cluster.
type unreportedMembers map[crdt.Inc]bool

// worthAsking returns the incarnations that justify an exchange of member lists with a peer:
// those that are new since the last step, or all if the last exchange has helped.
func (u unreportedMembers) worthAsking(last unreportedMembers, owners *keyspace.Owners) (incs []crdt.Inc) {
	helped := false
	for inc := range last {
		helped = helped || owners.Get(inc).State == crdt.OwnerAlive
	}
	for inc := range u {
		if helped || !last[inc] {
			incs = append(incs, inc)
		}
	}
	return incs
}

// step updates the shared record of absent incarnations (runs of nodes). It lists each
// absent incarnation as a failed member. Once an incarnation has been absent for
// ReapAfter, step marks it as permanently ended instead.
func (a *absences) step(ctx context.Context, now time.Time) error {
	shared, err := a.read(ctx)
	if err != nil {
		return err
	}
	a.scan()
	noticed, since, unreported := make(map[crdt.Inc]time.Time), make(map[hex64]int64), make(unreportedMembers)
	for _, inc := range a.found.incs {
		at, again := a.noticed[inc]
		if !again || at.After(now) {
			at = now
		}
		noticed[inc] = at
		ms, recorded := shared[hex64(inc)]
		if !recorded || ms > at.UnixMilli() || ms < inc.BirthMs() { // ignore a recorded time that predates the incarnation; it came from a wrong clock
			ms = at.UnixMilli()
		}
		if again || recorded { // skip a member seen absent for the first time, since SWIM may be about to report it
			since[hex64(inc)] = ms
		}
		if again && !recorded && !a.cfg.Env.Owners.Has(inc) {
			unreported[inc] = true
		}
	}
	if incs := unreported.worthAsking(a.unreported, a.cfg.Env.Owners); len(incs) > 0 && a.cfg.Mesh.SyncMembers() {
		for _, inc := range incs { // they may well be alive, so wait for the answer
			delete(since, hex64(inc))
		}
	}
	a.unreported = unreported
	confirmed, members := a.noticed, a.absentMembers(since)
	a.noticed = noticed
	for key, ms := range since {
		inc, absent := crdt.Inc(key), now.Sub(time.UnixMilli(ms))
		if _, ok := confirmed[inc]; !ok {
			continue
		}
		if absent >= a.cfg.ReapAfter && !a.cfg.Env.Owners.Has(inc) {
			a.cfg.Logger.Info("reaped an incarnation (one run of a node) that failed before this node started: it stayed down for longer than --reap-after, and no longer counts as a member", "peer_inc", inc.String())
			a.cfg.Incarnations.Close(now, inc, inc.String())
		} else if m, ok := members[inc]; ok && a.found.view.Member(m.Name).Supersedes(inc) {
			a.cfg.Incarnations.Close(now, inc, m.Name) // the node has restarted, so this earlier run must not stay listed as failed
		} else if ok {
			a.cfg.Mesh.AddFailed(m, absent)
		}
	}
	return a.publish(ctx, now, shared, since)
}

// absentMembers returns the directory entries of the incarnations in since, for Mesh.AddFailed.
func (a *absences) absentMembers(since map[hex64]int64) map[crdt.Inc]mesh.Member {
	if len(since) == 0 {
		return nil
	}
	members := make(map[crdt.Inc]mesh.Member, len(since))
	for name, r := range a.found.view.Entries {
		inc := r.Incarnation()
		if _, absent := since[hex64(inc)]; absent {
			members[inc] = mesh.Member{Name: name, Inc: uint64(inc), Addr: r.Addr, APIAddr: r.API, Zone: r.Zone, Roles: r.Roles, Level: r.Level, Secured: a.cfg.Secured}
		}
	}
	return members
}

// read returns the shared record. If there are concurrent versions, the earliest times win.
func (a *absences) read(ctx context.Context) (map[hex64]int64, error) {
	e, err := a.cfg.System.Seals.Get(ctx, absencesKey, &client.GetOptions{Siblings: true})
	if errors.Is(err, client.ErrNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("read the record of absent members: %w", err)
	}
	values := [][]byte{e.Value}
	for _, s := range e.Siblings {
		values = append(values, s.Value)
	}
	since := make(map[hex64]int64)
	for _, value := range values {
		var r absenceRecord
		if json.Unmarshal(value, &r) != nil {
			a.cfg.Drops.Add("seal_malformed")
			continue
		}
		for inc, ms := range r.Since {
			if had, ok := since[inc]; !ok || ms < had {
				since[inc] = ms
			}
		}
	}
	return since, nil
}

// publish replaces the shared absenceRecord with the times in since. Only one node in
// the cluster publishes (see isAbsencePublisher); on other nodes, publish does nothing.
func (a *absences) publish(ctx context.Context, now time.Time, shared, since map[hex64]int64) error {
	a.truncate(since)
	tooSoon := now.Sub(a.published).Abs() < min(absencesInterval, a.cfg.ReapAfter/4)
	if maps.Equal(shared, since) || tooSoon || !isAbsencePublisher(a.cfg.Name, a.found.view.Monitored) {
		return nil
	}
	a.published = now
	if err := system.PutJSON(ctx, a.cfg.System.Seals, absencesKey, absenceRecord{since}, nil); err != nil {
		return fmt.Errorf("publish the record of absent members: %w", err)
	}
	return nil
}

// warnings returns a problem if the absent incarnations fill 80% of the record.
func (a *absences) warnings() []problem.Problem {
	n := a.count.Load()
	if n*5 < maxAbsences*4 {
		return nil
	}
	return []problem.Problem{{
		Code:  problem.FailedMembers,
		Cause: fmt.Sprintf("%d members have failed, and the cluster records the time of failure for at most %d; for the others, --reap-after starts over at a node that restarts", n, maxAbsences),
		Fix:   "remove the members that will not return with 'meshkv force-leave NAME', or lower --reap-after",
	}}
}

// truncate counts the entries of since, and deletes the newest ones that do not fit in the record.
func (a *absences) truncate(since map[hex64]int64) {
	a.count.Store(int64(len(since)))
	if len(since) <= maxAbsences {
		return
	}
	oldestFirst := slices.SortedFunc(maps.Keys(since), func(x, y hex64) int { return cmp.Or(cmp.Compare(since[x], since[y]), cmp.Compare(x, y)) })
	for _, inc := range oldestFirst[maxAbsences:] {
		delete(since, inc)
	}
}

// isAbsencePublisher reports whether the node named self is responsible for publishing
// the absenceRecord. The publisher is the live member with the oldest incarnation,
// among the members whose version supports the record.
func isAbsencePublisher(self string, members []*peers.Member) bool {
	able := slices.DeleteFunc(slices.Clone(members), func(m *peers.Member) bool { return !m.Alive() || m.Level < protocol.Absences })
	return len(able) > 0 && slices.MinFunc(able, func(x, y *peers.Member) int { return cmp.Compare(x.Inc, y.Inc) }).Name == self
}
