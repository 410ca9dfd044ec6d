package status

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/node/internal/system"
	"github.com/meshkv/meshkv/trust"
)

// nameConflictTTL is how long the node keeps warning after it last saw another process
// with the same node name. It is long because that process exits at once, and a service
// manager typically restarts it again and again.
const nameConflictTTL = 10 * time.Minute

// Warnings returns the texts of the node's current warnings, truncated to report.MaxWarnings, and the
// cause of each.
func (r *Reporter) Warnings() (texts, causes []string) {
	all := r.collectWarnings()
	for _, w := range all[:min(len(all), report.MaxWarnings)] {
		texts, causes = append(texts, w.Text), append(causes, w.Cause())
	}
	if over := len(all) - report.MaxWarnings; over > 0 {
		texts, causes = append(texts, fmt.Sprintf("and %d more", over)), append(causes, "more")
	}
	return texts, causes
}

// collectWarnings returns the warnings of all components. Root causes come before their symptoms.
func (r *Reporter) collectWarnings() (all []report.Warning) {
	if err := r.cfg.Capacity.Disk.Check(); err != nil {
		all = append(all, report.Warn("disk", err.Error()))
	}
	if err := r.cfg.Capacity.Memory.Check(); err != nil {
		all = append(all, report.Warn("memory", err.Error()))
	}
	if other := r.cfg.Mesh.Namesake(); other != nil && time.Since(other.Seen) <= nameConflictTTL {
		all = append(all, report.Warnf("name", "a second node at %s is also named %s, and exits for that reason: give it another name (--name). If its data directory is a copy of this node's, also give it an empty data directory", other.Addr, r.cfg.Name))
	}
	all = append(all, r.cfg.Security.Warnings(r.cfg.API())...)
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

	offsets := make(map[gossip.PeerID]time.Duration)
	var perKeyspace []report.Warning
	var annotated []string
	for _, ks := range r.cfg.Replicas.Keyspaces() {
		for _, l := range ks.Links() {
			if l.Heard {
				offsets[l.Peer] = l.ClockOffset
			}
		}
		perKeyspace = append(perKeyspace, r.keyspaceWarnings(ks)...)
		if ks.Annotated() {
			annotated = append(annotated, ks.Name())
		}
	}
	if len(annotated) > 0 {
		all = append(all, oldMemberWarnings(r.cfg.Mesh.Members(), annotated)...)
	}
	if text := clockSkewWarning(slices.Collect(maps.Values(offsets))); text != "" {
		all = append(all, report.Warn("clock", text))
	}
	return slices.Concat(all, r.cfg.Replicas.SyncWarnings(time.Now()), perKeyspace, r.cfg.Strong.Warnings())
}

// wrongClockWarnings reports a wall clock that is so wrong that nodes refuse to connect.
func (r *Reporter) wrongClockWarnings() []report.Warning {
	if now := r.cfg.Now(); trust.CheckClock(now) != nil {
		return []report.Warning{report.Warnf("clock", "the clock of this machine reads %s, which cannot be right: set it, for example with NTP", now.UTC().Format(time.RFC3339))}
	}
	c, ok := r.cfg.Mesh.ClockConflict()
	if !ok {
		return nil
	}
	const fix = "compare the clocks of the two machines and correct the wrong one; the nodes then reconnect by themselves"
	if c.Ahead == 0 {
		return []report.Warning{report.Warnf("clock", "%s refuses this node, whose clock is more than %v ahead of that peer's: %s", c.Peer, mesh.MaxClockAhead, fix)}
	}
	return []report.Warning{report.Warnf("clock", "this node refuses %s, whose clock is at least %v ahead of this node's: %s", c.Peer, c.Ahead.Round(time.Minute), fix)}
}

// clockSkewWarning returns a warning if this node's clock differs too much from the
// median of its peers' clocks, and "" otherwise. Each offset is how far one peer's
// clock is ahead of this node's. The threshold is half of keyspace.MaxClockDrift, so
// that the operator is warned before nodes start to ignore each other's timestamps.
func clockSkewWarning(offsets []time.Duration) string {
	median, skewed := gossip.ClockOff(offsets, keyspace.MaxClockDrift/2)
	if !skewed {
		return ""
	}
	direction := "behind"
	if median < 0 {
		direction = "ahead of"
	}
	return fmt.Sprintf("the clock of this node is %s %s those of its %d neighbors: set it", median.Abs().Round(100*time.Millisecond), direction, len(offsets))
}

// keyspaceWarnings reports the problems of one local replica of an eventual keyspace or mirror.
func (r *Reporter) keyspaceWarnings(ks *keyspace.Keyspace) (all []report.Warning) {
	warn := func(format string, args ...any) {
		prefix := "keyspace " + ks.Name() + ": "
		all = append(all, report.Warn(prefix+format, prefix+fmt.Sprintf(format, args...)))
	}
	s := ks.Stats()
	// Skip this warning for mirrors (read-only replicas of strong keyspaces). Their
	// timestamps come from the Raft state machine, whose clock never goes back, so they
	// can stay ahead after a wrong clock was corrected. That is harmless, because a
	// mirror never uses timestamps to resolve conflicts.
	if mirror := ks.Origin() != 0; !mirror && r.farAhead.observe(ks.Name(), s.OpsFarAhead, time.Now()) {
		warn("%d writes came from a clock that is more than %s ahead of ours", s.OpsFarAhead, keyspace.MaxClockDrift)
	}
	if s.FuseHeld > 0 {
		warn("an anti-entropy round that would delete %d cells is waiting for a second round to confirm it (a cell is a stored value)", s.FuseHeld)
	}
	switch {
	case s.Damaged > 0:
		warn("a value that the Merkle tree covers is missing from memory, because of a bug or failing memory; anti-entropy is disabled until the replica is rebuilt from a peer, or reloaded from disk by a restart")
	case s.ScrubDifferences > 0:
		warn("%d Merkle tree hashes did not match the data and were repaired; this indicates a bug or failing memory", s.ScrubDifferences)
	}
	if err := ks.SchemaError(); err != nil {
		warn("values are not checked, because the schema cannot be read here: %v; set it again with 'meshkv keyspace set'", err)
	}
	for _, d := range ks.Divergences() {
		peer := keyspace.PeerName(d.Peer)
		warn("differs from %s since %s: %s; 'meshkv diff %s %s %s' shows the keys", peer, d.Since.UTC().Format(time.RFC3339), d.Reason, ks.Name(), r.cfg.Name, peer)
	}
	return all
}

// oldMemberWarnings reports running members that are too old to replicate the given
// keyspaces, which contain changed expiries or increments. Such members have joined, or
// were downgraded, after the cluster's upgrade.
func oldMemberWarnings(members []mesh.Member, keyspaces []string) []report.Warning {
	var old []string
	for _, m := range members {
		if m.Status == mesh.StatusAlive && m.Inc != 0 && m.Level < keyspace.AnnotationLevel {
			old = append(old, m.Name)
		}
	}
	if len(old) == 0 {
		return nil
	}
	slices.Sort(old)
	return []report.Warning{report.Warnf("version", "members that are older than version 0.3 may serve stale or wrong values from keyspaces that use expire or increment (%s): upgrade or remove %s",
		report.List(keyspaces), report.List(old))}
}

// descriptorWarnings warns when 80% of the file descriptors are in use. That leaves the
// operator time to act before the node can no longer accept connections or open files.
func descriptorWarnings(open, limit int) []report.Warning {
	if limit == 0 || open < limit-limit/5 {
		return nil
	}
	return []report.Warning{report.Warnf("descriptors", "%d of %d file descriptors are in use; when they run out, clients and other nodes cannot connect: raise the limit (LimitNOFILE of the service, or ulimit -n) and restart the node, or close connections",
		open, limit)}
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
