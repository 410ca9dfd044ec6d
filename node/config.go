package node

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/adminsocket"
	"github.com/meshkv/meshkv/internal/base/features"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/shortname"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/model/role"
	"github.com/meshkv/meshkv/internal/services"
	"github.com/meshkv/meshkv/node/api"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/incarnation"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/node/internal/strongspace"
	"github.com/meshkv/meshkv/trust/vault"
)

// ErrConfig indicates an invalid [Config]. The error's text says what to change.
var ErrConfig = report.ErrConfig

// Durability determines when a write to an eventual keyspace is acknowledged.
type Durability string

// The values of [Config.Durability].
const (
	// DurabilityAsync acknowledges a write once it is in memory, and normally persists
	// it within 100 ms. A write through the API or another endpoint also survives a crash
	// of the process. It is the default for a node with a data directory.
	DurabilityAsync Durability = "async"
	// DurabilityMemory stores nothing on disk.
	DurabilityMemory Durability = "memory"
	// DurabilityFsync acknowledges a write once it is on this node's disk.
	DurabilityFsync Durability = "fsync"
)

// Config configures a node. The zero value is an in-memory node that listens on
// loopback. Most applications set only Name, DataDir, Bind and Join.
type Config struct {
	// Name identifies the node, and must be unique in the cluster. It consists of at
	// most 253 characters from [A-Za-z0-9._-]. A name of more than 63 is shortened to its
	// first 50 and a hash, which [Node.Name] returns. Default: the name that is stored in
	// DataDir, or else the host name.
	Name string
	// Cluster is the name of the cluster. Nodes with different cluster names reject
	// each other. Set it for an unsecured cluster, where nothing else keeps a stale seed from
	// merging two applications. Default "meshkv".
	Cluster string
	// DataDir is the directory for the node's data and certificates. If it is empty,
	// the node keeps everything in memory and loses it when it stops.
	DataDir string
	// Bind is the address of the mesh port, on which the node listens for other nodes
	// over UDP and TCP. Port 0 selects a free port. Default 127.0.0.1:7950, or
	// 0.0.0.0:7950 in a secured cluster.
	Bind string
	// Advertise is the address at which other nodes reach the mesh port, for example
	// through NAT. Default: Bind.
	Advertise string
	// HTTP is the address of the API, for HTTP clients and [client.Dial]. "off"
	// disables the API. Unless the cluster is secured, every process that can connect has all
	// permissions. Default: "off" with [Run], and 127.0.0.1:7951 with [Start].
	HTTP string
	// AdminSocket is the path of a Unix socket that serves the API with all permissions, even
	// if HTTP is off. Only the process's user can open it. "off" disables it. "on" selects
	// meshkv.sock in DataDir for a secured node that stores its data, and otherwise none. That is the
	// default with [Run]. [Start] defaults to meshkv-node.sock instead, which leaves meshkv.sock to
	// [Node.ServeLocal]; clients fall back to it if nothing listens at meshkv.sock.
	AdminSocket string
	// SocketGroup is the name or number of a Unix group that can open AdminSocket too.
	SocketGroup string
	// Join lists the mesh addresses of other nodes (seeds). They need not be running:
	// the node serves requests immediately, and retries the seeds at least every 2 s.
	//
	// An entry of the form TOKEN@HOST, with a join token and an optional port, enrolls
	// the node in a secured cluster. Start then blocks for up to 2 minutes while it
	// requests a certificate from HOST, or else from the entries that follow. The join token
	// determines whether this node becomes a server. It is ignored once the node has a certificate,
	// unless it is from a newer CA than that certificate.
	Join []string
	// Seeds, if not nil, returns more seeds as HOST or HOST:PORT, for example from a service
	// registry. The result may include this node. The node calls Seeds every 2 s while it has no
	// peer, the call fails or one of the seeds does not answer, and otherwise once a minute. Seeds must
	// return when ctx is done. As with Join, the node is not ready until it reaches another node; see
	// ReadyAlone.
	Seeds func(ctx context.Context) ([]string, error)
	// Init creates a secured cluster with a new certificate authority (CA), and makes
	// this node its first server. It is ignored if DataDir already has a certificate.
	Init bool
	// Authority is the path of an existing CA file. The node uses it to sign its own
	// certificate, and becomes a server. All nodes that start with the same file belong
	// to the same cluster. In a build without the Raft server, the node has a server's
	// certificate and permissions, but holds no Raft replicas.
	Authority string
	// CertNames are additional host names for the certificate of a server in a secured cluster, such
	// as the name of a load balancer. Default: the names that the certificate already has.
	CertNames []string
	// CertAddr is an additional IP address for the certificate of a node that is not a server. Set it
	// if clients connect through a port mapping, such as a Kubernetes hostPort. It requires
	// AllowCertAddr on the servers.
	CertAddr netip.Addr
	// AllowCertAddr makes this server grant the CertAddr of other nodes. It cannot verify the
	// address, so any member can then get a certificate for any IP address except a server's.
	AllowCertAddr bool
	// SharedNames are host names that this node shares with others, such as the DNS name of a service.
	// A server adds them to its own certificate. Another node gets those that are in AllowSharedNames
	// on the servers. Invalid names are ignored, and renewals keep a name that has been granted.
	SharedNames []string
	// AllowSharedNames are the host names that this server adds to the certificate of any member
	// that asks for them.
	AllowSharedNames []string
	// Zone is the node's failure domain, such as a rack or an availability zone. Other
	// members see it as [client.Member.Zone].
	Zone string
	// Meta is the node's initial metadata, which members see as [client.Member.Meta] and
	// [client.ServiceNode.Meta]; see [Node.UpdateMeta]. A key has 1 to
	// 128 characters from A-Z a-z 0-9 _ -, and all keys and values together have at most 4 KiB.
	Meta map[string]string
	// Roles are labels that other members see as [client.Member.Roles].
	Roles []string
	// Keyspaces lists the keyspaces that this node replicates. The default, "*",
	// selects all. Calls on any other keyspace are forwarded to a node that has a
	// replica. The node also replicates the keyspaces that it finds in DataDir, and it
	// remembers the effects of [Node.JoinKeyspace] and [Node.LeaveKeyspace].
	Keyspaces []string
	// StrongKeyspaces lists keyspace names that are always strong. The first call on
	// such a keyspace creates it.
	StrongKeyspaces []string
	// Server makes the node store Raft replicas of strong keyspaces, and adds "server"
	// to Roles.
	// A server also needs BootstrapServers or BootstrapExpect to create a cluster, or Join to find one.
	Server bool
	// BootstrapServers names the 1, 3 or 5 servers that form the first Raft group of a
	// new cluster. Each of them must have the same list. A server without a list joins
	// the existing servers.
	BootstrapServers []string
	// BootstrapExpect replaces BootstrapServers for identical replicas, whose names are not known
	// in advance. It is 1, 3 or 5, and implies Server. The servers create the first Raft group
	// once at least that many are running, all agree on the set of servers, and none knows of an
	// existing group. They are not ready until they have created or found one.
	//
	// Join or Seeds must list every replica, ready or not; one DNS name is enough. While any
	// listed address does not answer, no group is created. Use Authority to secure the cluster.
	//
	// If the replicas have a DataDir but get new names in a rollout, also set HandOver.
	// Otherwise a stopped replica remains a voter for 5 minutes, and new ones are not ready meanwhile.
	BootstrapExpect int
	// SelfHeal lets identical replicas recover from a lost quorum without an operator. It requires
	// BootstrapExpect and a node without a disk, on every server. The seeds must include the node itself.
	//
	// The servers heal once every address in Join or Seeds answers, a majority of the voters is not among
	// them, and the old leases have expired. Fencing tokens keep rising, but the latest strong writes
	// may be lost, or all of them if no voter survives; see OnStrongLoss. If the seeds omit a replica that is
	// running or paused, a lock can have two holders until the two sides meet.
	SelfHeal bool
	// OnStrongLoss, if not nil, is called when acknowledged strong writes may have been lost: after a
	// keyspace has healed or was recovered, and after this node has switched to the strong keyspaces of other
	// servers. With BootstrapExpect, it is also called at the servers that create a cluster, which
	// cannot know whether they had predecessors. Calls do not overlap, and Stop waits for the current one.
	OnStrongLoss func(StrongLoss)
	// LogStore selects the storage engine for a server's Raft logs: "journal" (the
	// default) or "boltdb".
	LogStore string
	// StrongHistory is how long the strong keyspaces that this server leads retain old
	// revisions. Default 1h. If it is negative, only a client's compaction or a lack of
	// space discards them. It is also how far back their changes can be undone, unless a
	// keyspace sets its own period. Give all servers the same value.
	StrongHistory time.Duration
	// TemporaryHistory makes a node that stores its data only in memory keep the history of eventual
	// keyspaces in a temporary directory, which it deletes when it stops. Otherwise such a node keeps none.
	TemporaryHistory bool
	// ReapAfter is how long a failed node remains in the member list. Default 24h.
	ReapAfter time.Duration
	// FailureTimeout is how long a member may be silent before this node can declare it failed,
	// which hides the member's ephemeral keys. Raise it on a poor network, to the same value on
	// all nodes. A crash is usually detected within twice this time. It does not affect Raft or
	// leases. It is between 4 s and 5 minutes. Default 3.6 s.
	FailureTimeout time.Duration
	// StartupWait is how long a request to the API waits for Start to finish before it gets status
	// 503. Default 3 s. If it is negative, there is no limit. Health probes wait only if they use
	// TLS while the node has no certificate yet.
	StartupWait time.Duration
	// ShutdownTimeout is the deadline for all phases of a shutdown together. Default:
	// DefaultShutdownTimeout, or 25 s under [Run] for a node without a disk and for one
	// with HandOver.
	ShutdownTimeout time.Duration
	// ReadyAlone makes the node ready if it reaches no other node within 5 s of its start,
	// although its data may then be stale or missing. Use it to start a stopped cluster one
	// node at a time. It does not allow a server to bootstrap a Raft group.
	ReadyAlone bool
	// QuietHolds keeps an idle response of POST /v1/hold alive with spaces instead of heartbeat
	// lines, for clients that take any further line for the end of the hold.
	QuietHolds bool
	// LeaveOnStop makes Stop leave the cluster first. Use it for short-lived nodes, which
	// would otherwise count as failed members for ReapAfter. If the node cannot leave in
	// time, it logs the reason and stops anyway.
	LeaveOnStop bool
	// HandOver makes a node with a disk leave under [Run] as one without does: it keeps trying for most of
	// ShutdownTimeout, which defaults to 25 s. If it fails, and the remaining members lack a quorum or its
	// writes, Run returns [ErrHandover]. HandOver implies LeaveOnStop.
	HandOver bool
	// Disposable marks a node that may vanish at any time, as in an autoscaling group. It implies
	// LeaveOnStop, and adds "meshkv:disposable" to Roles. If the node fails, the cluster removes it
	// within seconds, as with [Node.ForceLeave]. Write concerns at other nodes neither count it nor
	// wait for it, unless only disposable nodes replicate the keyspace. A server cannot be disposable.
	Disposable bool
	// RenewAfter is how long the node keeps an incarnation (its writer ID; see
	// [Node.Inc]) before it switches to a new one. The metadata of old incarnations is
	// garbage-collected oldest first, so an incarnation that stayed in use forever
	// would block the collection of all younger ones. Default 7 days.
	RenewAfter time.Duration
	// SealAfter is a delay in the garbage collection of incarnations (writer IDs; see
	// [Node.Inc]) that are no longer in use. Before an incarnation is collected, all
	// nodes must agree on which writes it made. A node reports its set of those writes
	// only after the set has stayed unchanged for SealAfter. Default 1 minute.
	SealAfter time.Duration
	// RetireAfter is the age at which the cluster forgets an incarnation (a writer ID;
	// see [Node.Inc]) that is no longer in use and has no values left. An incarnation
	// writes until it is RenewAfter old, so a node that has been offline for longer than
	// the difference may have to discard writes that it never replicated. The default is
	// 30 days more than RenewAfter.
	RetireAfter time.Duration
	// Insecure lets a node without a certificate listen on addresses other than
	// loopback. Its traffic is neither encrypted nor authenticated, so use this only on
	// a trusted network. On a node that has a certificate, Insecure accepts plaintext
	// connections in addition to encrypted ones.
	Insecure bool
	// Durability applies to all eventual keyspaces. Default: DurabilityAsync, or
	// DurabilityMemory if DataDir is empty.
	Durability Durability
	// MaxMemory limits the memory of the process, in bytes. Above three quarters of the
	// limit, the node rejects writes that add data with [client.ErrFull]. Reads,
	// deletes and replication continue. Zero means no limit. Also set the Go runtime's
	// memory limit (GOMEMLIMIT), so that garbage is collected in time.
	MaxMemory int64
	// LimitReads rejects a Consul, etcd or Redis read whose result exceeds a tenth of MaxMemory.
	// By default, the node serves such a read and logs a warning, although it may then exceed MaxMemory.
	LimitReads bool
	// Agent gives operators access to the settings and the log of the process that runs
	// the node, through the API. Default: none.
	Agent Agent
	// AfterForceLeave, if not nil, releases what a member owns after [Node.ForceLeave] on this node,
	// c, has removed it. It is also called for a name that is no longer a member, and reports
	// whether that name owned anything. One node also calls it ten minutes after a disposable
	// member has gone, and again every minute while it fails.
	AfterForceLeave func(ctx context.Context, c client.Cluster, name string) (owned bool, err error)
	// Transport, if not nil, replaces the mesh port with the application's own listener and
	// dialer. Bind and Network are then ignored.
	Transport *Transport
	// Network is the transport for traffic between nodes. Tests set it to a simulated
	// network, which also disables the default AdminSocket unless ListenLocal is set.
	// Default: the operating system's network.
	Network mesh.Network
	// Listen opens the listener for the HTTP address. Default: a TCP listener of the
	// operating system.
	Listen func(addr string) (net.Listener, error)
	// ListenLocal opens the listener for AdminSocket. Default: a Unix socket.
	ListenLocal func(path string) (net.Listener, error)
	// Now reads the wall clock. The node uses it for timestamps, for the expiry of values, to check
	// certificates and tokens, and to schedule the periodic work of eventual keyspaces, which pauses
	// if Now jumps backward. Network timeouts, Raft, leases and the Redis endpoint use the system's
	// clock. Default: time.Now.
	Now func() time.Time
	// Fsync flushes a file of the write-ahead log or of the Raft journal to disk. Tests set it to
	// simulate a slow or failing disk. Checkpoints, snapshots and the boltdb log store do not use it.
	// If it is set, history files are not synced. Default: the operating system's fsync.
	Fsync func(*os.File) error
	// Served, if not nil, is called after each client request, for tracing. It must not
	// block.
	Served func(api.Request)
	// SparseMetrics omits from /metrics the counters and histograms that have counted
	// nothing, if they have a label other than keyspace or group.
	SparseMetrics bool
	// Logger receives the node's log. If its handler stalls, the node continues, and queues
	// up to 4,096 records for it. Default: discard.
	Logger *slog.Logger

	secured  bool // the node has a certificate, or will obtain one during Start
	underRun bool // the node was started by Run
	// archive is set only by Enroll; see security.Options.Archive.
	archive func() error

	// The following fields are set only by [Node.rescue], which starts a temporary node
	// on another node's data directory.
	dataDirName  string       // the original node name, which stays recorded in the data directory
	rescuedVault *vault.Vault // the original node's certificate and key
}

// now reads the node's wall clock.
func (c *Config) now() time.Time {
	if c.Now == nil {
		return time.Now()
	}
	return c.Now()
}

// inMemory reports whether the node loses its data when it stops.
func (c *Config) inMemory() bool { return c.DataDir == "" || c.Durability == DurabilityMemory }

// replacedInRollout reports whether a server is a replica that a rollout replaces under a new name. Other
// servers that leave when they stop are not included, because their readiness needs no quorum.
// An identical replica with a disk may keep its name, but cannot know that.
func (c *Config) replacedInRollout() bool {
	temporary := c.inMemory() || c.LeaveOnStop
	if c.BootstrapExpect > 0 {
		return temporary || !c.ReadyAlone
	}
	return temporary && c.underRun
}

// The range of Config.FailureTimeout.
const (
	minFailureTimeout = 4 * time.Second
	maxFailureTimeout = 5 * time.Minute
)

// timings translates FailureTimeout. A failure takes one probe and a suspicion of five more
// intervals. Gossip and link pings keep their pace, so nodes with different values interoperate.
func (c *Config) timings() mesh.Timings {
	if c.FailureTimeout == 0 {
		return mesh.Timings{}
	}
	probe := c.FailureTimeout / 6
	return mesh.Timings{
		ProbeInterval: probe, ProbeTimeout: probe * 2 / 3, GossipInterval: pulse.Beat,
		DialTimeout: min(probe*5/2, peers.DialTimeout/3), LinkSilence: c.FailureTimeout * 3 / 2,
		LinkWrite: max(30*time.Second, 2*c.FailureTimeout),
	}
}

// listenAPI opens the listener for the HTTP address.
func (c *Config) listenAPI(ctx context.Context) (net.Listener, error) {
	if c.Listen != nil {
		return c.Listen(c.HTTP)
	}
	return new(net.ListenConfig).Listen(ctx, "tcp", c.HTTP)
}

var nodeName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)

// withDefaults returns c with defaults for its unset fields, or the first validation
// error.
func (c Config) withDefaults() (Config, error) {
	c, errs := c.complete()
	if len(errs) > 0 {
		return c, errs[0]
	}
	return c, nil
}

// complete is like withDefaults, but returns all validation errors.
func (c Config) complete() (_ Config, errs []error) {
	invalid := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("%w: %w", ErrConfig, setting.Errorf(format, args...)))
	}
	stored := false
	if c.Name == "" {
		var err error
		if c.Name, stored, err = c.defaultName(); err != nil {
			errs = append(errs, err)
		}
	}
	if len(errs) == 0 && !nodeName.MatchString(c.Name) && c.rescuedVault == nil {
		invalid("invalid node name %q: use 1 to 253 of A-Z a-z 0-9 . _ -, starting with a letter or digit", c.Name)
	}
	if err := services.CheckNodeMeta(c.Meta); err != nil {
		invalid("node metadata: %w", err)
	}
	c.Cluster = cmp.Or(c.Cluster, "meshkv")
	onlyLoopback := c.Bind == "" && c.Network == nil // a secured node has another default by now
	c.Bind = cmp.Or(c.Bind, "127.0.0.1:"+peers.MeshPort)
	c.HTTP = cmp.Or(c.HTTP, "127.0.0.1:"+peers.APIPort)
	c.Bind, c.HTTP = peers.IPWithPort(c.Bind, peers.MeshPort), peers.IPWithPort(c.HTTP, peers.APIPort)
	if c.Advertise = peers.IPWithPort(c.Advertise, peers.MeshPort); c.Advertise != "" && !strings.Contains(c.Advertise, ":") {
		c.Advertise = peers.WithPort(c.Advertise, peers.MeshPort)
	}
	c.Join = slices.Clone(c.Join)
	for i, seed := range c.Join {
		c.Join[i] = peers.IPWithPort(seed, peers.MeshPort)
	}
	if len(c.Keyspaces) == 0 {
		c.Keyspaces = []string{holdings.Every}
	}
	for _, name := range c.Keyspaces {
		if name != holdings.Every && (holdings.IsSystem(name) || client.CheckKeyspaceName(name) != nil) {
			invalid("%s: invalid name %q: use 1 to 63 of a-z 0-9 . _ -, starting with a letter or digit, or * for all", setting.Keyspaces, name)
		}
	}
	if len(c.Keyspaces) > replicas.MaxSelected {
		invalid("%s has %d names, but the limit is %d; use * to select all keyspaces", setting.Keyspaces, len(c.Keyspaces), replicas.MaxSelected)
	}
	switch expect := c.BootstrapExpect; {
	case expect == 0:
	case !slices.Contains([]int{1, 3, 5}, expect):
		invalid("%s must be 1, 3 or 5, not %d", setting.BootstrapExpect, expect)
	case len(c.BootstrapServers) > 0:
		invalid("%s and %s both choose the first servers; use only one of them", setting.BootstrapExpect, setting.BootstrapServers)
	case c.Init:
		invalid("with %s, each replica would create its own CA; give %s the CA file from 'meshkv ca init' in %s", setting.Init, setting.BootstrapExpect, setting.Authority)
	case expect > 1 && len(c.Join) == 0 && c.Seeds == nil:
		invalid("%s requires %s with the addresses of all servers, or a name that resolves to them", setting.BootstrapExpect, setting.Join)
	case expect > 1 && onlyLoopback:
		invalid("%s needs a CA, without which the node listens only on loopback; set %s to the file from 'meshkv ca init', or set %s and %s on a trusted network", setting.BootstrapExpect, setting.Authority, setting.Insecure, setting.Bind)
	}
	if c.SelfHeal && (c.BootstrapExpect == 0 || !c.inMemory()) {
		invalid("%s is for identical replicas without disks, so it requires %s and --durability memory", setting.SelfHeal, setting.BootstrapExpect)
	}
	if d := c.FailureTimeout; d != 0 && (d < minFailureTimeout || d > maxFailureTimeout) {
		invalid("%s must be between %s and %s, not %s", setting.FailureTimeout, minFailureTimeout, maxFailureTimeout, d)
	}
	if c.SocketGroup != "" {
		if _, err := adminsocket.GroupID(c.SocketGroup); err != nil {
			invalid("%w", err)
		}
	}
	switch {
	case len(c.BootstrapServers) == 0:
	case !c.Server:
		invalid("%s requires %s", setting.BootstrapServers, setting.Server)
	case !slices.Contains(c.BootstrapServers, c.Name) && !stored: // a renamed host keeps its old node name, so the list may not have that name
		invalid("%s lists %s, but this node, %s, is not among them; list the servers' node names, separated by commas and including this one, and put their addresses in %s",
			setting.BootstrapServers, strings.Join(c.BootstrapServers, ","), c.Name, setting.Join)
	}
	if c.Server && !slices.Contains(c.Roles, peers.ServerRole) {
		c.Roles = append(slices.Clone(c.Roles), peers.ServerRole)
	}
	if c.Disposable && c.Server {
		invalid("%s is not for servers, whose loss must raise an alarm; remove it, or use a join token that is not for servers", setting.Disposable)
	}
	if c.Disposable && !role.IsDisposable(c.Roles) {
		c.Roles = append(slices.Clone(c.Roles), role.Disposable)
	}
	c.LeaveOnStop = c.LeaveOnStop || c.Disposable
	if c.ReapAfter < 0 {
		invalid("%s must be positive, not %s", setting.ReapAfter, c.ReapAfter)
	}
	if least := min(c.RenewAfter, c.SealAfter, c.RetireAfter); least < 0 {
		invalid("Config.RenewAfter, Config.SealAfter and Config.RetireAfter must be positive, not %s", least)
	}
	if c.ShutdownTimeout < 0 {
		invalid("%s must be positive, not %s", setting.ShutdownTimeout, c.ShutdownTimeout)
	}
	c.LeaveOnStop = c.LeaveOnStop || c.HandOver
	if c.underRun && (c.inMemory() || c.HandOver) {
		c.ShutdownTimeout = cmp.Or(c.ShutdownTimeout, handoverShutdownTimeout)
	}
	c.ShutdownTimeout = cmp.Or(c.ShutdownTimeout, DefaultShutdownTimeout)
	c.ReapAfter = cmp.Or(c.ReapAfter, 24*time.Hour)
	c.RenewAfter = cmp.Or(c.RenewAfter, 7*24*time.Hour)
	c.SealAfter = cmp.Or(c.SealAfter, time.Minute)
	c.RetireAfter = cmp.Or(c.RetireAfter, c.RenewAfter+30*24*time.Hour)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Durability == "" && c.DataDir == "" {
		c.Durability = DurabilityMemory
	}
	c.Durability = cmp.Or(c.Durability, DurabilityAsync)
	switch c.Durability {
	case DurabilityMemory:
	case DurabilityAsync, DurabilityFsync:
		if c.DataDir == "" {
			invalid("durability %s requires a data directory (%s)", c.Durability, setting.DataDir)
		}
	default:
		invalid("invalid durability %q: use memory, async or fsync", c.Durability)
	}
	if err := c.checkAddr("bind", c.Bind); err != nil {
		errs = append(errs, err)
	}
	if err := c.checkAddr("http", c.HTTP); err != nil && c.HTTP != "off" {
		errs = append(errs, err)
	}
	for _, seed := range c.Join {
		if _, _, err := net.SplitHostPort(seed); err != nil {
			invalid("invalid join address %q: use HOST:PORT", seed)
		}
	}
	if _, _, err := net.SplitHostPort(c.Advertise); err != nil && c.Advertise != "" {
		invalid("invalid advertise address %q: use HOST:PORT", c.Advertise)
	}
	if c.Server && !features.Server {
		invalid("cannot be a server: %w; join a cluster that has servers", strongspace.ErrNoServerSupport)
	}
	return c, errs
}

// checkAddr validates a listen address. It rejects addresses other than loopback,
// unless the node is secured or Insecure is set.
func (c Config) checkAddr(what, addr string) error {
	if _, _, err := net.SplitHostPort(addr); err != nil {
		return fmt.Errorf("%w: invalid %s address %q: use HOST:PORT", ErrConfig, what, addr)
	}
	if c.Insecure || c.secured || isLoopback(addr) {
		return nil
	}
	return usererr.WithFix(setting.Errorf("%w: %s address %q is not loopback, and this node is not secured: create a secured cluster with %s, join one with %s, or set %s if the network is trusted", ErrConfig, what, addr, setting.Init, setting.JoinToken, setting.Insecure), usererr.SecurePackagedService)
}

// isLoopback reports whether only this machine can reach the address HOST:PORT.
func isLoopback(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	ip, _ := netip.ParseAddr(host) // the zero value is not loopback
	return host == "localhost" || ip.IsLoopback()
}

// defaultName returns the name to use if Config.Name is empty. It prefers the name
// stored in the data directory over the host name, because other members know the node
// by the stored name. The second result is true if the stored name differs from the
// host name, as it does after the host is renamed.
func (c Config) defaultName() (name string, stored bool, err error) {
	host, err := os.Hostname()
	host = shortname.Of(host)
	if !c.inMemory() {
		if last, _, err := incarnation.Last(c.DataDir); err == nil && last != "" && last != host {
			return last, true, nil
		}
	}
	if err != nil {
		return "", false, setting.Errorf("%w: cannot use the host name as the node name: %w; set %s", ErrConfig, err, setting.NodeName)
	}
	return host, false, nil
}
