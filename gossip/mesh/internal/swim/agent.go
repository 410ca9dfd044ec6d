// Package swim runs the membership protocol, SWIM, on serf and memberlist.
//
// It is the only package that knows these libraries, and it relies on more than their APIs: it
// reads, rewrites and injects memberlist's private packets (wire.go), it matches log lines (logger.go),
// and it reaches into a private queue (queue.go). The tests check each such assumption against the real libraries, and a
// node warns if it was built with other versions (versions.go).
//
// An [Agent] owns no socket and takes no decision about liveness. Its [Host] carries the
// traffic, and package liveness has the rules.
//
// Beware of these memberlist bugs: TransmitLimitedQueue loses messages of equal length,
// more than 255 messages in one packet corrupt pings, and MockNetwork deadlocks.
package swim

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/meshkv/meshkv/gossip/mesh/internal/admission"
	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
	"github.com/meshkv/meshkv/internal/base/iomutex"
)

// ErrNotRunning means that the Agent has not been started, or has been stopped.
var ErrNotRunning = errors.New("the membership protocol is not running")

// Config configures an Agent. All fields are required; mesh.Timings describes the durations.
type Config struct {
	Name           string
	Logger         *slog.Logger
	PacketOverhead int // bytes that the Host adds to each packet

	ProbeInterval, ProbeTimeout      time.Duration
	GossipInterval, PushPullInterval time.Duration
	SuspicionMult, SuspicionMaxMult  int
	ReapAfter                        time.Duration
}

// An Address is the destination of a packet or stream. Name is empty if it is unknown.
type Address struct{ Name, Addr string }

// A Node is a member as the membership protocol announces it.
type Node struct {
	Name string
	Addr netip.AddrPort
	Tags map[string]string
}

// A Host is the node on which an Agent runs. The Agent calls it from many goroutines, some of
// which hold the libraries' locks.
type Host interface {
	Network
	Links
	Members
	// Local returns the node's own condition.
	Local() liveness.Local
}

// A Network carries the traffic that an Agent starts.
type Network interface {
	// Send sends a packet, and does not retain it.
	Send(packet []byte, to Address) error
	Dial(ctx context.Context, to Address) (net.Conn, error)
}

// Links are the Host's connections to its peers, which are evidence of liveness and a second
// path for packets. The methods that send a packet are best effort, and do not retain it.
type Links interface {
	// Vouches reports whether the Host may ack a ping on a member's behalf. An empty Addr
	// matches any process of the member.
	Vouches(member Address) bool
	// IgnoresProbe reports whether a missing ack from the named member would prove nothing.
	IgnoresProbe(name string) bool
	// SendToAnyPeer sends a packet over one active link, but not to the named member.
	SendToAnyPeer(packet []byte, except string)
	// Flood sends an update over the links. The argument about names the member that the
	// update concerns, if any.
	Flood(update []byte, about string)
}

// Members receives what an Agent learns about other nodes.
type Members interface {
	// Admit returns an error if the nodes do not belong to this cluster. It is called with a
	// single node that is reported alive, or with the member list of a node that joins.
	Admit(nodes []Node) error
	// Listed reports the members that a peer lists as alive and not suspect, in a join that either
	// side has started. It precedes the calls to Changed that the list causes.
	Listed(alive []Node)
	// Changed reports a member's new state. It must not wait for a call to the Agent.
	Changed(n Node, status liveness.Status)
	// Conflict reports that two addresses claim one name. It must not block.
	Conflict(known, reported Node)
	// Pinged reports the course of a probe of the named member.
	Pinged(name string, event PingEvent)
	// PushPullsNeeded returns how many exchanges of member lists a queued join still needs.
	PushPullsNeeded(with Address) int
}

// A PingEvent is a step in a probe.
type PingEvent uint8

// The steps of a probe. AckedOverTCP may follow TimedOut.
const (
	AckedOverUDP PingEvent = iota
	VouchedFor             // no ack came in time, but the member's link is active
	TimedOut               // no ack came in time
	AckedOverTCP
)

// Counters count an Agent's events; mesh.Stats describes them.
type Counters struct {
	Joins, JoinsDropped, Merges                      atomic.Int64
	PingsVouched, PingsVoid, Suspicions, Refutations atomic.Int64
	PacketsDropped, MessagesDropped, WarningsDropped atomic.Int64
}

// An Agent is one node's part in the membership protocol. It can be stopped and started again
// at another address. It is safe for concurrent use, but Start and Stop must alternate.
type Agent struct {
	Count Counters
	// Pings counts the UDP pings that have named this node.
	Pings atomic.Uint64
	// IgnorePings makes the Agent drop those pings, so that the members declare this node failed. They
	// may not accept its tags: its clock may be behind that of its last process, or its cluster ID may be new.
	IgnorePings atomic.Bool

	cfg       Config
	host      Host
	log       *libraryLog
	packets   chan *memberlist.Packet
	streams   chan net.Conn
	conns     streamSet
	joins     chan Address
	pushPulls admission.Gate
	received  *dedupFilter // the updates that have arrived recently
	flooded   *dedupFilter // the updates that flood has sent recently

	meta             atomic.Pointer[[]byte] // this node's encoded tags
	admissionEpoch   atomic.Uint64          // see ForgetAdmissions
	lastIndirectPing atomic.Uint32          // sequence number of the last probe that askOverLink handled

	leaveMu iomutex.Mutex // held during a leave, so that serf is not shut down meanwhile

	mu          sync.Mutex // protects the fields below; never held during a call to the Host or to serf
	running     *instance
	accusations liveness.Accusations
	passedOn    map[string]uint64 // for each member, the rank of its newest update that passOn has flooded
}

// New returns an Agent that is not running yet. The caller must call SetTags before Start.
func New(cfg Config, host Host) *Agent {
	warnOfUntested(linkedModules(), cfg.Logger)
	a := &Agent{
		cfg: cfg, host: host,
		packets: make(chan *memberlist.Packet, 64), streams: make(chan net.Conn), joins: make(chan Address, joinQueue),
		conns:     streamSet{open: make(map[*stream]bool)},
		pushPulls: admission.NewGate(MaxServedPushPulls, pushPullWait), received: newDedupFilter(), flooded: newDedupFilter(), passedOn: make(map[string]uint64),
	}
	a.accusations.RefutationPeriod = time.Duration(cfg.SuspicionMult) * cfg.ProbeInterval // the shortest suspicion timeout
	a.log = &libraryLog{log: cfg.Logger, count: &a.Count, ackedOverTCP: func(name string) { host.Pinged(name, AckedOverTCP) }}
	return a
}

// instance returns the running instance, or nil.
func (a *Agent) instance() *instance {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.running
}

// Running reports whether the Agent is between Start and Stop.
func (a *Agent) Running() bool { return a.instance() != nil }

// background calls f in a goroutine for which Stop waits, if the Agent is running.
func (a *Agent) background(f func(*instance)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if s := a.running; s != nil {
		s.calls.Go(func() { f(s) })
	}
}

// SetTags replaces this node's tags and gossips them. They must not exceed [MaxTagsSize].
func (a *Agent) SetTags(tags map[string]string) {
	meta := encodeTags(tags)
	a.meta.Store(&meta)
	a.background((*instance).broadcastTags)
}

// ForgetAdmissions makes the Agent call Admit again for the members that it has admitted.
func (a *Agent) ForgetAdmissions() { a.admissionEpoch.Add(1) }

// Remove gossips that an operator has removed the named failed member. It does not wait,
// because serf blocks until the broadcast is sent, which would slow down bulk removals.
func (a *Agent) Remove(name string) {
	a.background(func(s *instance) {
		if err := s.RemoveFailedNode(name); err != nil {
			a.cfg.Logger.Debug("cannot broadcast member removal", "peer", name, "err", err)
		}
	})
}
