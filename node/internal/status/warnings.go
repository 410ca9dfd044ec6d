package status

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/node/internal/system"
	"github.com/meshkv/meshkv/trust"
)

// nameConflictTTL is how long the node keeps warning after it last saw another process
// with the same node name. It is long because that process exits at once, and a service
// manager typically restarts it again and again.
const nameConflictTTL = 10 * time.Minute

// Warnings returns the node's current problems, truncated to report.MaxWarnings.
func (r *Reporter) Warnings() []problem.Problem {
	all := r.collectWarnings()
	r.logged.setAges(time.Now(), all)
	if over := len(all) - report.MaxWarnings; over > 0 {
		all = append(all[:report.MaxWarnings], problem.Problem{Code: problem.More, Cause: fmt.Sprintf("and %d more", over)})
	}
	return all
}

// collectWarnings returns the warnings of all components. Root causes come before their symptoms.
func (r *Reporter) collectWarnings() (all []problem.Problem) {
	if err := r.cfg.Capacity.Disk.Check(); err != nil {
		all = append(all, problem.FromError(err, problem.DiskFull))
	}
	all = append(all, r.cfg.Capacity.Disk.DamagedStores()...)
	all = append(all, r.cfg.Services.Warnings()...)
	if err := r.cfg.Capacity.Memory.Check(); err != nil {
		all = append(all, problem.FromError(err, problem.Memory))
	}
	if other := r.cfg.Mesh.Namesake(); other != nil && time.Since(other.Seen) <= nameConflictTTL {
		all = append(all, problem.Problem{
			Code:  problem.NameConflict,
			Cause: fmt.Sprintf("a second node at %s is also named %s, and exits for that reason", other.Addr, r.cfg.Name),
			Fix:   "give it another name (--name). If its data directory is a copy of this node's, also give it an empty data directory",
		})
	}
	all = append(all, connectionWarnings(r.connectionLimits())...)
	all = append(all, r.cfg.Security.Warnings(r.cfg.API)...)
	if clock := r.wrongClockWarnings(); len(clock) > 0 {
		all = append(all, clock...) // skip the reachability warnings, which would wrongly blame a firewall for the clock problem
	} else {
		all = append(all, descriptorWarnings(int(r.openFiles.Load()), int(r.maxFiles.Load()))...)
		all = append(all, r.cfg.Reachability.Warnings()...)
	}
	if r.cfg.Links.EverLinked() { // until the first link is up, unreachable seeds are reported by NotReady instead
		all = append(all, r.cfg.Seeds.OverdueWarnings()...)
	}
	all = append(all, r.cfg.Health.QuorumWarnings(time.Now())...)

	var links []gossip.LinkStats
	var perKeyspace []problem.Problem
	var annotated []string
	for _, ks := range r.cfg.Replicas.Keyspaces() {
		links = append(links, ks.Links()...)
		perKeyspace = append(perKeyspace, r.keyspaceWarnings(ks)...)
		if ks.Annotated() {
			annotated = append(annotated, ks.Name())
		}
	}
	if len(annotated) > 0 {
		all = append(all, oldMemberWarnings(r.cfg.Directory.View().Monitored, annotated)...)
	}
	all = slices.Concat(all, clockSkewWarnings(peers.ClockOffsets(links)), r.cfg.Replicas.SyncWarnings(time.Now()), perKeyspace, r.cfg.Strong.Warnings(), r.cfg.Sealer.Warnings())
	problem.AddCaution(all, len(all) > 0 && r.cfg.Health.InMinority())
	return all
}

// wrongClockWarnings reports a wall clock that is so wrong that nodes refuse to connect.
func (r *Reporter) wrongClockWarnings() []problem.Problem {
	if now := r.cfg.Now(); trust.CheckClock(now) != nil {
		return []problem.Problem{{
			Code:  problem.Clock,
			Cause: fmt.Sprintf("the clock of this machine reads %s, which cannot be right", now.UTC().Format(time.RFC3339)),
			Fix:   "set it, for example with NTP",
		}}
	}
	c, ok := r.cfg.Mesh.ClockConflict()
	if !ok {
		return nil
	}
	cause := fmt.Sprintf("this node refuses %s, whose clock is at least %v ahead of this node's", c.Peer, c.Ahead.Round(time.Minute))
	if c.Ahead == 0 {
		cause = fmt.Sprintf("%s refuses this node, whose clock is more than %v ahead of that peer's", c.Peer, mesh.MaxClockAhead)
	}
	return []problem.Problem{{
		Code:  problem.Clock,
		Nodes: []string{r.cfg.Name, c.Peer},
		Cause: cause,
		Fix:   "compare the clocks of the two machines and correct the wrong one; the nodes then reconnect by themselves",
	}}
}

// clockSkewWarnings returns a warning if this node's clock differs too much from the
// median of its peers' clocks. Each offset is how far one peer's clock is ahead of this
// node's. The threshold is half of keyspace.MaxClockDrift, so that the operator is
// warned before nodes start to ignore each other's timestamps.
func clockSkewWarnings(offsets []time.Duration) []problem.Problem {
	median, skewed := gossip.ClockOff(offsets, keyspace.MaxClockDrift/2)
	if !skewed {
		return nil
	}
	direction := "behind"
	if median < 0 {
		direction = "ahead of"
	}
	return []problem.Problem{{
		Code:  problem.Clock,
		Cause: fmt.Sprintf("the clock of this node is %s %s those of its %d neighbors", median.Abs().Round(100*time.Millisecond), direction, len(offsets)),
		Fix:   "set it",
	}}
}

// keyspaceWarnings reports the problems of one local replica of an eventual keyspace or mirror.
func (r *Reporter) keyspaceWarnings(ks *keyspace.Keyspace) (all []problem.Problem) {
	warn := func(code problem.Code, cause, fix string) {
		all = append(all, problem.Problem{Code: code, Subject: ks.Name(), Cause: "keyspace " + ks.Name() + ": " + cause, Fix: fix})
	}
	s := ks.QuickStats()
	// Skip this warning for mirrors (read-only replicas of strong keyspaces). Their
	// timestamps come from the Raft state machine, whose clock never goes back, so they
	// can stay ahead after a wrong clock was corrected. That is harmless, because a
	// mirror never uses timestamps to resolve conflicts.
	if mirror := ks.Origin() != 0; !mirror && r.farAhead.observe(ks.Name(), s.OpsFarAhead, time.Now()) {
		warn(problem.WritesAhead, fmt.Sprintf("%d writes came from a clock that is more than %s ahead of ours", s.OpsFarAhead, keyspace.MaxClockDrift), "")
	}
	if s.FuseHeld > 0 {
		warn(problem.MassDeletion, fmt.Sprintf("an anti-entropy round that would delete %d cells is waiting for a second round to confirm it (a cell is a stored value)", s.FuseHeld), "")
	}
	switch {
	case s.Damaged > 0:
		warn(problem.ValueMissing, "a value that the Merkle tree covers is missing from memory, because of a bug or failing memory",
			"anti-entropy is disabled until the replica is rebuilt from a peer, or reloaded from disk by a restart")
	case s.ScrubDifferences > 0:
		warn(problem.HashesRepaired, fmt.Sprintf("%d Merkle tree hashes did not match the data and were repaired; this indicates a bug or failing memory", s.ScrubDifferences), "")
	}
	if err := ks.SchemaError(); err != nil {
		warn(problem.Schema, "values are not checked, because the schema cannot be read here: "+err.Error(), "set it again with 'meshkv keyspace set'")
	}
	for _, d := range ks.Divergences() {
		peer := keyspace.PeerName(d.Peer)
		warn(problem.Diverged, fmt.Sprintf("differs from %s since %s: %s", peer, d.Since.UTC().Format(time.RFC3339), d.Reason),
			compareAdvice(ks.Name(), r.cfg.Strong.Exists(ks.Name()), r.cfg.Name, peer))
	}
	return all
}

// compareAdvice returns the command that compares two nodes' replicas of a gossiped keyspace.
// shadowed means that a strong keyspace has the same name.
func compareAdvice(name string, shadowed bool, self, peer string) string {
	if strong, mirror := strings.CutSuffix(name, keyspace.MirrorSuffix); mirror {
		return fmt.Sprintf("'meshkv keyspace check %s' compares the read-only replicas with the voters, and rebuilds them if they differ", strong)
	}
	if shadowed {
		name += client.EventualSuffix
	}
	return fmt.Sprintf("'meshkv diff %s %s %s' shows the keys", name, self, peer)
}

// oldMemberWarnings reports running members that are too old to replicate the given
// keyspaces, which contain changed expiries or increments. Such members have joined, or
// were downgraded, after the cluster's upgrade.
func oldMemberWarnings(members []*peers.Member, keyspaces []string) []problem.Problem {
	var old []string
	for _, m := range members {
		if m.Healthy() && m.Belongs() && m.Level < keyspace.AnnotationLevel {
			old = append(old, m.Name)
		}
	}
	if len(old) == 0 {
		return nil
	}
	slices.Sort(old)
	return []problem.Problem{{
		Code:  problem.Version,
		Cause: fmt.Sprintf("members that are older than version 0.3 may serve stale or wrong values from keyspaces that use expire or increment (%s)", report.List(keyspaces)),
		Fix:   "upgrade or remove " + report.List(old),
	}}
}

// descriptorWarnings warns when 80% of the file descriptors are in use. That leaves the
// operator time to act before the node can no longer accept connections or open files.
func descriptorWarnings(open, limit int) []problem.Problem {
	if limit == 0 || open < limit-limit/5 {
		return nil
	}
	return []problem.Problem{{
		Code:  problem.Files,
		Cause: fmt.Sprintf("%d of %d file descriptors are in use; when they run out, clients and other nodes cannot connect", open, limit),
		Fix:   "raise the limit (LimitNOFILE of the service, or ulimit -n) and restart the node, or close connections",
	}}
}

// recentPeriod is how long a warning about an event lasts after the event.
const recentPeriod = 30 * time.Second

// recentGrowth reports whether a counter has increased recently. It lets a warning that
// is based on an ever-growing counter clear by itself. The zero value is ready to use,
// and it is safe for concurrent use.
type recentGrowth struct {
	mu      sync.Mutex               // protects samples
	samples map[string]counterSample // by counter name; zero counters are omitted
}

type counterSample struct {
	value   int64
	changed time.Time
}

// observe records the value of a counter, and reports whether it changed within recentPeriod.
func (g *recentGrowth) observe(counter string, value int64, now time.Time) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if value == 0 {
		delete(g.samples, counter)
		return false
	}
	if g.samples[counter].value != value {
		if g.samples == nil || len(g.samples) > system.MaxKeyspaces { // discard the samples of removed keyspaces, which would otherwise accumulate
			g.samples = make(map[string]counterSample)
		}
		g.samples[counter] = counterSample{value, now}
	}
	return now.Sub(g.samples[counter].changed) < recentPeriod
}
