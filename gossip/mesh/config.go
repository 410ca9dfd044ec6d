package mesh

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/base/connlimit"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/trust/vault"
)

// Errors of this package.
var (
	// ErrConfig means that the configuration is invalid.
	ErrConfig = errors.New("mesh: bad configuration")
	// ErrAddrInUse means that another process is bound to the mesh address.
	ErrAddrInUse = errors.New("mesh: address in use")
	// ErrNameTaken is returned by Run if another live node already has this node's
	// name.
	ErrNameTaken = errors.New("mesh: node name taken")
	// ErrNotRunning means that Run has not been called yet, or has returned.
	ErrNotRunning = errors.New("mesh: not running")
	// ErrLinkClosed means that either side closed the link, or that a newer link
	// replaced it.
	ErrLinkClosed = errors.New("mesh: link closed")
	// ErrFrame means that the peer sent a corrupt or oversized frame, which closes the
	// link, or that the payload passed to WriteFrame is too large.
	ErrFrame = errors.New("mesh: bad frame")
	// ErrRefused means that the peer refused the handshake. The error text includes the
	// reason.
	ErrRefused = errors.New("mesh: link refused")
	// ErrUnknownMember means that no member has the given name, or that the member does
	// not accept mesh connections.
	ErrUnknownMember = errors.New("unknown member")
	// ErrAlive is returned by ForceLeave for a live member. Only failed members can be
	// removed.
	ErrAlive = errors.New("mesh: member is alive")

	errHello = errors.New("mesh: bad hello (the peer's handshake is corrupt, or the peer is not meshkv)")
)

const (
	maxName    = 128 // maximum length of a node name, in bytes
	maxCluster = 64
	maxAddr    = 256
	maxSeeds   = 64

	defaultMaxLinks = 256
	// maxServerConns limits the open inbound connections of [Mesh.ServerConns]. Each
	// Raft group on this node uses a few connections per peer.
	maxServerConns = 4096
)

// Config configures a Mesh. Name and Inc are required.
type Config struct {
	// Name identifies the node and must be unique in the cluster. It consists of up to
	// 128 letters, digits, '-', '_' and '.'.
	Name string
	// Cluster is the cluster name. Nodes with a different cluster name are refused. The
	// empty name is not a wildcard: it matches only the empty name.
	Cluster string
	// Bind is the host:port to listen on, for both UDP and TCP. Port 0 picks a free
	// port. Default: 127.0.0.1:7950.
	Bind string
	// Advertise is the host:port at which peers reach this node. If the port is 0 or
	// omitted, Bind's port is used. The default is the Bind address. If Bind is a
	// wildcard, the default is the local address that the machine uses to reach the
	// seeds or, failing that, the local address of the default route.
	Advertise string
	// Join lists up to 64 seed addresses as host:port. A seed is redialed whenever no
	// live member is at its address. Host names are resolved again on every attempt.
	Join []string
	// Discover, if not nil, returns more seed addresses as host:port. Together they count as
	// one seed, [DiscoveredSeed]. Discover is called whenever a seed's host name would be resolved.
	Discover func(context.Context) ([]string, error)
	// Inc is the incarnation: the ID of this run of the process. It must increase with
	// every restart.
	Inc uint64

	Zone    string
	Roles   []string
	APIAddr string

	// MaxLinks limits the number of links (peer connections). At the limit, a new link
	// replaces one that neither side has asked for with [Mesh.Want], or is refused if
	// there is no such link. A cluster with more peers than this limit cannot form a
	// full mesh, so its nodes should choose their neighbors with Want. Default: 256.
	MaxLinks int
	// MaxAPIConns limits the open inbound connections of [Mesh.APIConns]. Further
	// connections are refused. Default: a quarter of the process's file descriptors, but
	// at most 16,384.
	MaxAPIConns int

	// ReapAfter is how long a member that failed or left stays in the member list.
	// Default: 24 h.
	ReapAfter time.Duration
	// SnapshotPath enables persistence of the seeds and of up to 64 members, in the
	// file SnapshotPath + ".known". A restarted node dials those members in addition to
	// its seeds, and uses the saved seeds if Join is empty. A serf snapshot that
	// version 0.1 left at SnapshotPath itself is migrated. If SnapshotPath is empty,
	// nothing is persisted.
	SnapshotPath string
	// IdentityPath is the file that stores the node ID and the cluster ID. If it is
	// empty, the node gets a new identity at each start and learns the cluster ID from
	// its peers.
	IdentityPath string
	// Security encrypts all streams and packets, and authenticates every peer by its
	// certificate. If it is nil, traffic is plaintext and peers are not authenticated.
	Security *vault.Vault
	// Permissive makes a secured node also accept plaintext streams and packets, and
	// use plaintext with members that are not secured.
	Permissive bool
	// Joining handles enrollment connections (trust.JoinProtocol) after their TLS
	// handshake. A connection is closed when Joining returns or Run stops. If Joining
	// is nil, such connections are closed immediately.
	Joining func(context.Context, *tls.Conn)
	// Network opens the sockets. Default: the operating system's network.
	Network Network
	// Now returns the wall-clock time. It is used to reject a peer whose start time
	// lies in the future. Default: time.Now.
	Now func() time.Time
	// Logger receives membership changes at Info level. Default: discard.
	Logger *slog.Logger
	// Timings tunes failure detection and links. The defaults suit a LAN.
	Timings Timings
}

// Timings configures failure detection and links. Zero fields select the defaults.
//
// In a cluster of n nodes, a crashed node is probed by some member within ProbeInterval
// on average, and by every member within (n-1)·ProbeInterval. The failed probe takes
// one more interval, after which the node is suspect. The node is declared failed when
// the suspicion times out:
//
//   - The timeout is SuspicionMult·max(1, log10 n)·ProbeInterval if three other
//     members confirm the suspicion, or if the cluster is too small for three
//     confirmations (n < 5).
//   - Without confirmations, the timeout is SuspicionMaxMult times as long.
//
// With the defaults and up to 10 nodes, the timeout is 3 s with confirmations and 6 s
// without. With 100 nodes it is 6 s and 12 s, but at that size confirmations always
// arrive. A crash is therefore detected after 4–5 s in small clusters and after about
// 7 s with 100 nodes.
//
// A suspect node learns of the suspicion from every ping and from gossip, and refutes
// it. A live process is therefore declared failed only if it stalls for longer than the
// probe and the suspicion together (3.6 s).
type Timings struct {
	ProbeInterval    time.Duration // time between SWIM probes; default 600 ms
	ProbeTimeout     time.Duration // wait for a direct UDP ack before trying TCP and indirect pings; default 400 ms
	SuspicionMult    int           // scales the suspicion timeout, see above; default 5
	SuspicionMaxMult int           // further factor for an unconfirmed suspicion; default 2
	// GossipInterval is the time between gossip messages, which carry the updates that
	// are not piggybacked on pings. It defaults to ProbeInterval, so that both timers
	// share wakeups.
	GossipInterval   time.Duration
	PushPullInterval time.Duration // time between full state syncs with a random member; default 15 s
	Redial           time.Duration // time between the starts of dials to a failed member or seed; default 2 s
	DialTimeout      time.Duration // limit for opening a connection; TLS with a busy peer gets more time; default 1.5 s
	LinkPing         time.Duration // time between link pings, which the two sides send alternately; default 1.2 s
	LinkSilence      time.Duration // a link that receives nothing for this long is closed; default 5 s
	LinkSurplus      time.Duration // a link that neither side wants for this long is closed; default 10 s
	NameGrace        time.Duration // how long a node tries to keep its name in a name conflict before it exits; default 10 s

	// LinkWrite is the write timeout: a link is closed if writing 64 KiB takes this
	// long. The default of 30 s is far above LinkSilence, because a peer stops reading
	// while its disk stalls, and a new link would not help. Dead peers are still
	// detected quickly, by LinkSilence. That timeout does not affect a peer that has
	// only stopped reading, because such a peer still sends pings.
	LinkWrite time.Duration
}

// linkQuiet returns the longest time that a link to a healthy peer goes without
// receiving data.
func (t *Timings) linkQuiet() time.Duration { return 5 * t.LinkPing / 2 }

// setDefault sets *field to v if it is zero or negative.
func setDefault[N int | time.Duration](field *N, v N) {
	if *field <= 0 {
		*field = v
	}
}

func (t *Timings) setDefaults() {
	setDefault(&t.ProbeInterval, pulse.Beat)
	setDefault(&t.ProbeTimeout, min(400*time.Millisecond, t.ProbeInterval*2/3))
	setDefault(&t.GossipInterval, t.ProbeInterval)
	setDefault(&t.PushPullInterval, 15*time.Second)
	setDefault(&t.Redial, 2*time.Second)
	setDefault(&t.DialTimeout, min(1500*time.Millisecond, t.Redial*3/4))
	setDefault(&t.LinkPing, 2*pulse.Beat)
	setDefault(&t.LinkSilence, 5*time.Second)
	setDefault(&t.LinkSurplus, 10*time.Second)
	setDefault(&t.LinkWrite, 30*time.Second)
	setDefault(&t.NameGrace, 10*time.Second)
	setDefault(&t.SuspicionMult, 5)
	setDefault(&t.SuspicionMaxMult, 2)
}

// prepare fills in defaults and validates the configuration, without opening sockets.
func (c *Config) prepare() error {
	c.Bind = cmp.Or(c.Bind, "127.0.0.1:7950")
	c.Timings.setDefaults()
	setDefault(&c.ReapAfter, 24*time.Hour)
	setDefault(&c.MaxLinks, defaultMaxLinks)
	setDefault(&c.MaxAPIConns, connlimit.OfProcess().Peers)
	if c.Network == nil {
		c.Network = systemNetwork{}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if err := checkName(c.Name); err != nil {
		return err
	}
	if c.Inc == 0 {
		return fmt.Errorf("%w: Config.Inc, the ID of this run of the process, is required and must not be 0", ErrConfig)
	}
	if len(c.Cluster) > maxCluster {
		return fmt.Errorf("%w: the cluster name is longer than %d bytes", ErrConfig, maxCluster)
	}
	if len(c.Join) > maxSeeds {
		return fmt.Errorf("%w: more than %d seeds (addresses to join); list fewer", ErrConfig, maxSeeds)
	}
	c.Roles = slices.Clone(c.Roles)
	slices.Sort(c.Roles)
	for _, r := range c.Roles {
		if r == "" || strings.Contains(r, ",") {
			return fmt.Errorf("%w: invalid role %q: a role must not be empty or contain a comma", ErrConfig, r)
		}
	}
	for _, a := range append([]string{c.Bind}, c.Join...) {
		if _, _, err := net.SplitHostPort(a); err != nil {
			return fmt.Errorf("%w: address %q is not host:port", ErrConfig, a)
		}
	}
	if c.Timings.ProbeTimeout > c.Timings.ProbeInterval || c.Timings.LinkPing >= c.Timings.LinkSilence {
		return fmt.Errorf("%w: in Config.Timings, ProbeTimeout must not exceed ProbeInterval, and LinkPing must be below LinkSilence", ErrConfig)
	}
	return nil
}
