package mesh

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
	"github.com/meshkv/meshkv/gossip/mesh/internal/relays"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// Status is this node's view of a member's liveness.
type Status uint8

const (
	// StatusUnknown is the zero value. It never appears in events or member lists.
	StatusUnknown = Status(liveness.Unknown)
	// StatusAlive means that SWIM reports the member as alive.
	StatusAlive = Status(liveness.Alive)
	// StatusSuspect means that SWIM and the member's link disagree. Either SWIM reports
	// the member as alive although the link has been down for a second, or SWIM reports
	// the member as failed although the link still carries traffic. A member that has just
	// stopped is suspect too.
	StatusSuspect = Status(liveness.Suspect)
	// StatusFailed means that SWIM found the member unreachable, or that the member is
	// isolated (see Member.Isolated). It may come back.
	StatusFailed = Status(liveness.Failed)
	// StatusLeft means that the member left the cluster deliberately.
	StatusLeft = Status(liveness.Left)
	// StatusReaped means that the member was dropped from the member list, because it
	// failed or left at least ReapAfter ago. This status appears only in events.
	StatusReaped = Status(liveness.Reaped)
)

// String returns the name of the status, as used by the CLI and the API.
func (s Status) String() string {
	return [...]string{"unknown", "alive", "suspect", "failed", "left", "reaped"}[s]
}

// listed reports whether a member with this status appears in the member list.
func (s Status) listed() bool { return s != StatusUnknown && s != StatusReaped }

// A Member is one node as this node sees it.
type Member struct {
	Name    string
	Addr    string // host:port of the member's mesh port
	APIAddr string // host:port of the member's API; empty if it advertises none
	Status  Status
	Zone    string
	Roles   []string      // sorted
	Inc     uint64        // ID of the member's current process (incarnation); 0 for a stock serf node
	Level   int           // protocol level; see [LatestLevel]
	Secured bool          // the member has a certificate and accepts encrypted traffic
	RTT     time.Duration // round-trip time of the link; 0 if there is no measurement

	// Via names the members that relay traffic to this member. It is empty if the member
	// is reached directly. Only [Mesh.Members] sets it.
	Via []string
	// Direct names the servers to which a server that has relays is linked without one. Only
	// [Mesh.Members] sets it.
	Direct []string
	// Partial is true if the member reaches only some of the others, and so sends its own
	// traffic through gateways too.
	Partial bool
	// Stopped is true if the process has announced that it stopped cleanly. The member is
	// suspect until SWIM declares it failed.
	Stopped bool
	// Isolated is true if the member counts as failed although it answers pings, because it has
	// reported that it has no working link to any member.
	Isolated bool

	reason           liveness.Reason // the evidence for Status
	relays           []uint64        // IDs of the members that forward traffic to this member if it is behind NAT or a firewall
	direct           []uint64        // IDs of the members in Direct
	alternates       string          // the value of tagAlternates
	reportsIsolation bool            // the member's tags have tagIsolated; a working link outweighs that
	natExpected      bool            // the member cannot be dialed because of NAT, which is expected and causes no warning
}

func (m Member) equal(o Member) bool {
	sameProcess := m.Name == o.Name && m.Inc == o.Inc && m.Level == o.Level
	sameAddresses := m.Addr == o.Addr && m.APIAddr == o.APIAddr && m.Secured == o.Secured
	sameLabels := m.Zone == o.Zone && slices.Equal(m.Roles, o.Roles)
	sameStatus := m.Status == o.Status && m.Stopped == o.Stopped && m.Isolated == o.Isolated
	return sameProcess && sameAddresses && sameLabels && sameStatus
}

// needsHealing reports whether all nodes redial the member, not only those that want a link to it.
func (m *Member) needsHealing() bool { return m.Status == StatusFailed || m.reportsIsolation }

// A MemberEvent carries the latest state of a member that changed.
//
// Inc increases when the member restarts. Inc can also decrease. If a second process
// uses a live member's name, events report that process while it has a link. The second
// process then exits with ErrNameTaken, and events report the original process again.
type MemberEvent struct {
	Member Member
}

// Level is the protocol level of version 0.2.0.
//
// Deprecated: Use [LatestLevel].
const Level = 2

// LatestLevel returns the protocol level of this meshkv version. The level identifies
// the frames, records and commands that a version understands. Version 0.1.0 has level
// 0. A node uses a feature only if [Mesh.Level] shows that all members support the
// feature.
func LatestLevel() int { return protocol.Latest }

// LevelVersion returns the first meshkv version that supports the given protocol level,
// which must be at most [LatestLevel].
func LevelVersion(level int) string { return protocol.Version(level) }

// The serf tags of a node.
const (
	tagInc        = "inc" // incarnation, in base 36
	tagZone       = "zone"
	tagRoles      = "roles" // comma-separated
	tagAPI        = "api"
	tagCluster    = "cluster"
	tagLevel      = "lv"  // protocol level, in decimal
	tagClusterID  = "cid" // cluster ID, in hexadecimal
	tagSecured    = "sec" // "1", or absent
	tagRelays     = "via" // IDs of the members that relay for a member behind NAT; base 36, dot-separated
	tagDirect     = "dir" // IDs of the members in Member.Direct, in the same format
	tagAlternates = "alt" // further host:port addresses, comma-separated; see alternates.go
	tagIsolated   = "iso" // "1" while liveness.Local.Isolated is true, or absent
)

func tagsOf(m Member, cluster string) map[string]string {
	tags := map[string]string{tagInc: strconv.FormatUint(m.Inc, 36), tagLevel: strconv.Itoa(m.Level)}
	set := func(k, v string) {
		if v != "" {
			tags[k] = v
		}
	}
	set(tagZone, m.Zone)
	set(tagRoles, strings.Join(m.Roles, ","))
	set(tagAPI, m.APIAddr)
	set(tagCluster, cluster)
	set(tagAlternates, m.alternates)
	set(tagDirect, relays.JoinIDs(m.direct))
	if m.Secured {
		tags[tagSecured] = "1"
	}
	if m.reportsIsolation {
		tags[tagIsolated] = "1"
	}
	return tags
}

// memberOf builds a Member from its serf tags. A malformed tag is treated as absent.
func memberOf(name, addr string, tags map[string]string, status Status) Member {
	m := Member{Name: name, Addr: addr, Status: status, Zone: tags[tagZone], APIAddr: tags[tagAPI], Secured: tags[tagSecured] == "1"}
	if inc, err := strconv.ParseUint(tags[tagInc], 36, 64); err == nil {
		m.Inc = inc
	}
	if level, err := strconv.ParseUint(tags[tagLevel], 10, 16); err == nil {
		m.Level = int(level)
	}
	if r := tags[tagRoles]; r != "" {
		m.Roles = strings.Split(r, ",")
	}
	via := relays.ParseTag(tags[tagRelays])
	m.relays, m.natExpected, m.Partial = via.Relays, via.NATExpected, via.Partial
	m.direct, m.alternates = relays.ParseIDs(tags[tagDirect], maxDirect), tags[tagAlternates]
	m.reportsIsolation = status == StatusAlive && tags[tagIsolated] == "1"
	return m
}

func checkName(name string) error {
	if name == "" || len(name) > maxName {
		return fmt.Errorf("%w: a node name must have 1 to %d characters", ErrConfig, maxName)
	}
	for _, c := range name {
		ok := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '-' || c == '_' || c == '.'
		if !ok {
			return fmt.Errorf("%w: node name %q may contain only letters, digits, '-', '_' and '.'", ErrConfig, name)
		}
	}
	return nil
}
