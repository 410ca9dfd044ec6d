package host

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/model/healing"
)

const (
	// healInterval is how often a server checks whether a group may have lost its quorum.
	healInterval = 2 * pulse.Beat
	// healTimeout limits one attempt to recover the lost groups.
	healTimeout = 20 * time.Second
	// maxSeedAge is the age above which a look-up of the seeds is no evidence. It is below healing.MinWait.
	maxSeedAge = 10 * time.Second
)

// A Fleet tells a server that heals about the other replicas; see Config.Fleet.
type Fleet interface {
	// Seeds returns the addresses of all replicas, or nil unless their look-up has started after since.
	Seeds(since time.Time) []string
	// Members returns the running nodes, including this one, without the fields ID and Heals.
	Members() []healing.Member
	// HasDisk reports whether a server is known to keep its Raft state across a restart.
	HasDisk(server string) bool
	// LeasesLeft returns how long the leases last that this node has granted or renewed for its clients.
	LeasesLeft() time.Duration
	// NoteWaiting is called with the reason why a lost group is not recovered yet, or with "" once none is lost.
	NoteWaiting(reason string)
}

// A healer recovers the Raft groups whose voters are proven to be gone. It drives a healing.Machine.
type healer struct {
	h       *Host
	machine healing.Machine
}

func (x *healer) run() {
	h := x.h
	var since time.Time // when the suspicion began
	for h.sleep(h.ctx, pulse.Until(time.Now(), healInterval)) == nil {
		if !x.suspectsLoss() {
			since, x.machine = time.Time{}, healing.Machine{}
			h.cfg.Fleet.NoteWaiting("")
			continue
		}
		if since.IsZero() {
			since = time.Now()
		}
		h.cfg.Fleet.NoteWaiting(x.step(since))
	}
}

// suspectsLoss reports whether a roll call is worthwhile. If a group is lost, that is so at some server: at
// a survivor, at a server that has the name of a voter, or else at all of them.
func (x *healer) suspectsLoss() bool {
	h := x.h
	if h.cfg.Stopping != nil && h.cfg.Stopping() {
		return false
	}
	h.mu.Lock()
	running := slices.Collect(maps.Values(h.running))
	h.mu.Unlock()
	leaderless := func(g *localGroup) bool { return g.raft().Leader().ID == "" }
	return slices.ContainsFunc(running, leaderless) || len(h.Displaced()) > 0 || slices.ContainsFunc(h.sortedEntries(), x.lacksLiveMajority)
}

func (x *healer) lacksLiveMajority(e Entry) bool {
	voters, dead := 0, 0
	for _, m := range e.Keyspace.Members {
		if !m.Learner {
			voters++
			dead += x.h.deadRank(m.Server)
		}
	}
	return isGroup(&e.Keyspace) && 2*dead >= voters
}

// step calls the roll, and recovers the groups that are due. It returns the reason why others are not.
func (x *healer) step(since time.Time) (waiting string) {
	h, start := x.h, time.Now()
	recent := start.Sub(since) < maxSeedAge
	if !recent {
		since = start.Add(-maxSeedAge)
	}
	roll, s := x.callRoll(since)
	if recent && roll.Listed == nil { // the first look-up is in progress
		return ""
	}
	d := x.machine.Step(start, time.Now(), h.ReplicaID(), roll)
	if len(d.Recover) == 0 {
		return d.Waiting
	}
	h.log.Warn("healing a lost quorum: every listed replica has answered, a majority of the voters is not among them, and their leases have expired", "groups", d.Recover)
	ctx, cancel := context.WithTimeout(h.ctx, healTimeout)
	defer cancel()
	lost, err := h.RecoverAll(ctx, RecoverOptions{Servers: slices.Collect(maps.Keys(s)), Force: true, Upgraded: true, rollCall: s, proven: d.Recover})
	for _, g := range lost {
		if g.Done && h.cfg.Publish != nil {
			h.cfg.Publish(g.Entry)
		}
	}
	if err != nil && h.ctx.Err() == nil {
		h.log.Warn("failed to heal a lost quorum; will retry", "err", err)
		return err.Error()
	}
	return d.Waiting
}

func (x *healer) callRoll(since time.Time) (*healing.RollCall, census) {
	h, fleet := x.h, x.h.cfg.Fleet
	roll := &healing.RollCall{Listed: fleet.Seeds(since), Members: fleet.Members()}
	var servers []string
	for _, m := range roll.Members {
		if m.Server {
			servers = append(servers, m.Name)
		}
	}
	s := h.collectInventories(h.ctx, servers)
	for i := range roll.Members {
		m := &roll.Members[i]
		m.ID, m.Heals = s[m.Name].ID, s[m.Name].Heals
		roll.Leases = max(roll.Leases, s[m.Name].Leases)
	}
	for name, inv := range s {
		if !slices.Contains(servers, name) { // it has answered, but its address is unknown
			roll.Members = append(roll.Members, healing.Member{Name: name, Server: true, ID: inv.ID})
		}
	}
	for _, e := range h.sortedEntries() {
		d := s.diagnose(&e.Keyspace)
		if !isGroup(&e.Keyspace) || !d.lostQuorum() {
			continue
		}
		roll.Lost = append(roll.Lost, e.Keyspace.Group())
		for _, id := range d.missing {
			if server := placement.NodeOf(id); fleet.HasDisk(server) {
				roll.Durable = append(roll.Durable, server)
			}
		}
	}
	return roll, s
}

// longestLease returns inventory.Leases.
func (x *healer) longestLease() time.Duration {
	x.h.mu.Lock()
	replicas := slices.Collect(maps.Values(x.h.serving))
	x.h.mu.Unlock()
	var ttlMs, delayMs uint64
	for _, r := range replicas {
		v := r.View()
		v.Leases(func(l *machine.Lease) bool {
			ttlMs, delayMs = max(ttlMs, l.TTL), max(delayMs, l.Options.LockDelay)
			return true
		})
		v.Grants(func(_ string, _ machine.LeaseID, ms uint64) { delayMs = max(delayMs, ms) })
	}
	ttl := max(time.Duration(ttlMs)*time.Millisecond, x.h.cfg.Fleet.LeasesLeft())
	return ttl + time.Duration(delayMs)*time.Millisecond
}
