// Package participation decides whether a node takes part in its cluster.
//
// A [Machine] is pure: it performs no I/O and reads no clock. Its driver, package
// node/internal/replicas, passes it observations. Readiness, the staleness of watches, the service
// catalog's trust in the failure detector, and the ownership of keys in a group all derive from the
// resulting [Status]. See docs/design/replicas.md.
package participation

import (
	"time"

	"github.com/meshkv/meshkv/internal/model/knowledge"
)

const (
	// MinSilence is the lowest value of [Config.Silence]. It is longer than the time between a node's
	// pings on a link, and shorter than the time in which a node declares a member failed by default.
	MinSilence = 3500 * time.Millisecond
	// SettleTime is how long a node that has regained contact with its cluster is still joining, if it had
	// lost its links or declared a member failed.
	// After a partition heals, the other members and their ephemeral keys return one by one.
	SettleTime = 10 * time.Second
	// maxSeedAge is how long a list of seeds counts as current. It outlasts a few failed lookups.
	maxSeedAge = 10 * time.Second
)

// A State says whether a node takes part in its cluster. The values are sent to clients.
//
//	Joining    -> TakingPart  the node has caught up
//	Joining    -> CutOff      no peer was reached in time
//	TakingPart -> CutOff      no peer answers, and some may be running
//	CutOff     -> Joining     a peer answers again
//	CutOff     -> TakingPart  the silent peers are known to be gone, or the silence was a mere stall
//	any        -> Draining    the application or the node has begun to stop
type State string

// The states.
const (
	Joining    State = "joining"
	TakingPart State = "taking part"
	CutOff     State = "cut off"
	Draining   State = "draining"
)

// An Obstacle is the reason why a node is not ready.
type Obstacle uint8

const (
	None     Obstacle = iota
	Stopping          // the node is shutting down or leaving
	NoSeed            // the node has reached none of its seeds
	Isolated          // the node has no link, and its data is not synced
	Syncing           // the node is catching up with its peers
)

// A Status is the result of a step.
type Status struct {
	State State
	// StaleSince is since when the node may have missed writes, or hidden the ephemeral keys of live
	// members. It is zero while the node takes part, or would if it were not draining.
	StaleSince time.Time
	// Members says whether a peer could contradict the failure detector's verdicts. It is
	// knowledge.CutOff even at a node that takes part because its peers are gone. Once it has been
	// knowledge.Synced, it is never knowledge.NotSynced again.
	Members knowledge.State
	// Obstacle lags behind State, so that a short partition takes no node out of service: a node
	// that is cut off stays ready for knowledge.MaxIsolation. It also stays ready while only its
	// application is stopping.
	Obstacle Obstacle
	// LastReplica is true if the node knows other members, but its seeds show that they are gone.
	LastReplica bool
}

// An Observation is what the driver sees of its node at one moment.
type Observation struct {
	Data    knowledge.State // of the node as a whole; see knowledge.Node
	Members knowledge.State // of the member list

	Linked     bool
	EverLinked bool
	// Answered is when a linked peer last answered a ping. Other incoming data is no evidence of
	// contact, because the node may be unable to send.
	Answered time.Time
	// Failure is true in the step that follows the verdict that a member has failed.
	Failure bool

	// These fields matter only while the node has no link.
	HasSeeds      bool
	Sole          bool // the node is its cluster's only member
	OthersStopped bool // every other member has announced a clean stop
	Pair          bool // the cluster has exactly one other member
	// OnlySeedAt is when the node last looked up seeds that must list every replica, if they
	// listed only the node itself. Otherwise it is zero.
	OnlySeedAt time.Time

	Finishing bool // the application has been asked to stop
	Stopping  bool // the node is shutting down or leaving
}

// Config holds the settings of a [Machine].
type Config struct {
	Started time.Time
	// Silence is how long all peers may be silent before the node is cut off; see [SilenceFor].
	Silence    time.Duration
	ReadyAlone bool // see node.Config.ReadyAlone
}

// SilenceFor returns the [Config.Silence] with which a node is cut off just before its failure
// detector can blame a peer. The argument is zero for the default timeout.
func SilenceFor(failureTimeout time.Duration) time.Duration {
	return max(MinSilence, failureTimeout-100*time.Millisecond)
}

// A Machine is the state machine of one node. It is not safe for concurrent use.
type Machine struct {
	cfg Config

	joined     bool      // the member list has been synced
	answered   time.Time // when a peer last answered
	contact    time.Time // when a peer last answered, or none was expected to
	silent     bool      // no peer answers, although one did before
	settledAt  time.Time // when SettleTime ends
	staleSince time.Time
	wasCutOff  bool // since the node last took part outside SettleTime
	disrupted  bool // since then, the node has lost its links or declared a member failed
}

// New returns the machine of a node that has just started.
func New(cfg Config) *Machine {
	return &Machine{cfg: cfg, contact: cfg.Started, staleSince: cfg.Started}
}

// Step advances the machine. The driver must call it whenever a member is declared failed, or else
// a partition that heals right afterwards could go unnoticed.
func (m *Machine) Step(now time.Time, o Observation) Status {
	m.joined = m.joined || o.Members == knowledge.Synced
	m.answered = latest(m.answered, o.Answered)
	// Silence proves nothing, and neither does a list of seeds from before the silence.
	onlySeed := o.OnlySeedAt.After(m.answered) && now.Sub(o.OnlySeedAt) < maxSeedAge
	last := m.joined && !o.Linked && onlySeed
	m.contact = latest(m.contact, m.answered)
	if !o.Linked && (o.Sole || o.OthersStopped || last) {
		m.contact = now
	}
	wasSilent := m.silent
	m.silent = m.joined && o.EverLinked && now.Sub(m.answered) >= m.cfg.Silence
	if wasSilent && !m.silent {
		m.settledAt = now.Add(SettleTime)
	}
	settling := !m.silent && now.Before(m.settledAt)

	s := Status{State: TakingPart, Members: o.Members, Obstacle: m.obstacle(o, last), LastReplica: last}
	trusted := o.Members == knowledge.Synced && !m.silent && !settling
	if m.joined && !trusted {
		s.Members = knowledge.CutOff
	}
	lostContact := m.silent && now.Sub(m.contact) >= m.cfg.Silence
	wasStale := !m.staleSince.IsZero()
	// Stopped members may restart behind a partition, and take part with each other. A single one cannot.
	survivor := m.joined && !o.Linked && o.OthersStopped && o.Pair
	cutOff := lostContact || o.Data == knowledge.CutOff && !survivor
	m.wasCutOff = m.wasCutOff || cutOff
	m.disrupted = m.wasCutOff && (m.disrupted || o.Failure || !o.Linked)
	switch {
	case cutOff:
		s.State = CutOff
	case settling && m.disrupted, o.Data == knowledge.NotSynced:
		s.State = Joining
	case !settling:
		m.wasCutOff, m.disrupted = false, false
	}
	if s.State == TakingPart {
		m.staleSince = time.Time{}
	} else if !wasStale {
		m.staleSince = latest(m.cfg.Started, m.answered)
	}
	s.StaleSince = m.staleSince
	if o.Finishing || o.Stopping {
		s.State = Draining
	}
	return s
}

func (m *Machine) obstacle(o Observation, lastReplica bool) Obstacle {
	switch {
	case o.Stopping:
		return Stopping
	case !o.EverLinked && m.cfg.ReadyAlone && o.Data == knowledge.CutOff:
		return None
	case !o.EverLinked && o.HasSeeds:
		return NoSeed
	case o.Data == knowledge.Synced:
		return None
	case o.Linked, o.Sole, lastReplica:
		return Syncing
	}
	return Isolated
}

func latest(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
