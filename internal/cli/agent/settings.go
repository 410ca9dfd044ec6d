package agent

import (
	"cmp"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/internal/base/socketfile"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/listflag"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/node"
)

// SocketFile is the name of a secured node's Unix socket in its data directory.
const SocketFile = socketfile.Name

// securityDir is the subdirectory of a data directory that only its owner can access.
const securityDir = "security"

// Settings configure an agent. Each setting has one name, which is used as a flag
// (--data-dir), in the environment (MESHKV_DATA_DIR) and in the configuration file
// (data-dir), in that order of precedence. [Settings.AddFlags] describes each field.
// The zero value is not valid; start from [DefaultSettings].
type Settings struct {
	Name, Cluster       string
	DataDir             string
	Durability          string
	Bind                string // empty selects the default, which differs for a secured node
	Advertise           string
	HTTP                string
	Join                []string
	Init                bool
	Authority           string
	CertNames           []string
	CertAddr            netip.Addr
	AllowCertAddr       bool
	AdminSocket         string
	SocketGroup         string
	Zone                string
	Roles               []string
	Keyspaces           []string
	Server              bool
	BootstrapServers    []string
	BootstrapExpect     int
	LogStore            string
	StrongHistory       string
	ReapAfter           time.Duration
	FailureTimeout      time.Duration
	StartupWait         string
	ShutdownTimeout     time.Duration
	LeaveOnTerminate    bool
	Disposable          bool
	ReadyAlone          bool
	Insecure            bool
	MaxMemory           string
	LimitReads          bool
	SelfHeal            bool
	LogLevel, LogFormat string
	SparseMetrics       bool
	QuietHolds          bool
	Etcd                EndpointSettings
	EtcdMaxTxnOps       int
	Redis               EndpointSettings
	RedisStrong         RedisDatabases
	RedisLenientScripts bool
	Consul              EndpointSettings
	ConsulPlain         string // comma-separated addresses, as is Consul.Addr
	Datacenter          string
	NodeMeta            []string // KEY=VALUE pairs
	ServiceFiles        []string
	ScriptChecks        bool
	ConsulNodeTimeout   time.Duration
	ConsulBridge        BridgeSettings
	DNS                 DNSSettings
}

// DefaultSettings returns the settings of an agent for which nothing is configured.
func DefaultSettings() Settings {
	return Settings{
		Durability:      "async",
		Datacenter:      defaultDatacenter,
		HTTP:            "127.0.0.1:7951",
		Keyspaces:       []string{"*"},
		ReapAfter:       24 * time.Hour,
		ShutdownTimeout: node.DefaultShutdownTimeout,
		LogLevel:        "info",
		LogFormat:       "text",
	}
}

// AddFlags binds the settings to flags in f, and sets them to their defaults.
func (s *Settings) AddFlags(f *pflag.FlagSet) {
	d := DefaultSettings()
	f.StringVar(&s.Name, "name", "", "name of the node, unique in the cluster; shortened with a hash if it has over 63 characters (default: the name stored in the data directory, or the host name)")
	f.StringVar(&s.Cluster, "cluster", "", "name of the cluster; nodes with a different cluster name are rejected (default: meshkv)")
	f.StringVar(&s.DataDir, "data-dir", "", "directory of the node's data (default: /var/lib/meshkv for root, else ~/.local/share/meshkv)")
	f.StringVar(&s.Durability, "durability", d.Durability, "when writes are persisted: memory (never), async (written to disk shortly after the response) or fsync (before the response)")
	f.StringVar(&s.Bind, "bind", "127.0.0.1:7950", "HOST:PORT to listen on for traffic between nodes, UDP and TCP; a secured node defaults to 0.0.0.0:7950")
	f.StringVar(&s.Advertise, "advertise", "", "HOST:PORT at which other nodes can reach this node (default: derived from --bind)")
	f.StringVar(&s.HTTP, "http", d.HTTP, "HOST:PORT to listen on for the client API, or 'off' to disable it")
	listflag.Define(f, &s.Join, "join", nil, "comma-separated HOST[:PORT] of nodes to join (default port 7950); they need not be up yet. For a secured cluster, pass the TOKEN@HOST that 'meshkv join-token' prints")
	redactCloudQueries(f.Lookup("join"))
	f.BoolVar(&s.Init, "init", false, "create a secured cluster, unless the data directory already belongs to one")
	f.StringVar(&s.Authority, "authority", "", "CA file of a secured cluster, for servers that start without a join token; 'meshkv ca init' creates it")
	listflag.Define(f, &s.CertNames, "cert-names", nil, "comma-separated DNS names to add to a secured server's certificate, such as that of a load balancer or a Kubernetes Service")
	f.TextVar(&s.CertAddr, "cert-addr", netip.Addr{}, "`IP` address to add to the certificate of a secured node that is not a server, if clients reach it through a port mapping; requires --allow-cert-addr on the servers")
	f.BoolVar(&s.AllowCertAddr, "allow-cert-addr", false, "let this server grant the --cert-addr of other nodes; any member can then get a certificate for any IP address except a server's")
	f.StringVar(&s.AdminSocket, "admin-socket", "", "path of a Unix socket that grants full access, or 'off' (default: meshkv.sock in the data directory of a secured node)")
	f.StringVar(&s.SocketGroup, "socket-group", "", "Unix group that gets full access to a secured node through meshkv.sock in the data directory")
	f.StringVar(&s.Zone, "zone", "", "failure domain of the node, such as a rack or a site")
	listflag.Define(f, &s.Roles, "roles", nil, "comma-separated role labels, shown in the list of members")
	listflag.Define(f, &s.Keyspaces, "keyspaces", d.Keyspaces, "comma-separated keyspaces that the node replicates, or * for all; requests for others are forwarded to their replicas")
	f.BoolVar(&s.Server, "server", false, "run as a server, which stores replicas of strong keyspaces and takes part in Raft")
	listflag.Define(f, &s.BootstrapServers, "bootstrap-servers", nil, "comma-separated names of the 1, 3 or 5 servers that form the first Raft group of a new cluster; pass the same list to each of them")
	f.IntVar(&s.BootstrapExpect, "bootstrap-expect", 0, "number of identical servers, 1, 3 or 5, that form the first Raft group; --join must resolve to all of them. Implies --server, and --leave-on-terminate with --durability memory")
	f.BoolVar(&s.SelfHeal, "self-heal", false, "with --bootstrap-expect and --durability memory: recover from a lost quorum without an operator, which may lose strong writes")
	f.StringVar(&s.LogStore, "log-store", "", "storage for a server's Raft logs: journal or boltdb; cannot be changed later (default: journal)")
	f.StringVar(&s.StrongHistory, "strong-history", "", "how long a server retains old revisions of strong keyspaces, such as 24h, or 'forever' to retain them until a client compacts them or space runs out (default: 1h)")
	f.DurationVar(&s.ReapAfter, "reap-after", d.ReapAfter, "remove a failed node from the member list after this long")
	f.DurationVar(&s.FailureTimeout, "failure-timeout", 0, "how long a member may be silent before it can be declared failed, from 4s to 5m; use one value on all nodes (default: 3.6s)")
	f.StringVar(&s.StartupWait, "startup-wait", "", "how long a request waits for a starting node before it is refused, such as 1m, or 'forever' (default: 3s)")
	f.DurationVar(&s.ShutdownTimeout, "shutdown-timeout", d.ShutdownTimeout, "exit within this time after SIGTERM or SIGINT")
	f.BoolVar(&s.LeaveOnTerminate, "leave-on-terminate", false, "leave the cluster on SIGTERM or SIGINT, as 'meshkv leave' does; for nodes that do not return")
	f.BoolVar(&s.Disposable, "disposable", false, "the node may vanish at any time, as in an autoscaling group: it is removed as soon as it fails, and writes do not wait for it. Implies --leave-on-terminate; not for servers")
	f.BoolVar(&s.ReadyAlone, "ready-alone", false, "report ready if no other node is reached within 5 s of the start, although the data may be stale; for starting a stopped cluster one node at a time")
	f.BoolVar(&s.Insecure, "insecure", false, "allow non-loopback addresses on a node that is not secured")
	f.StringVar(&s.MaxMemory, "max-memory", "", "memory limit, such as 2GiB, or 'none'; near the limit, writes that add data are rejected (default: the limit of the container or service, if any)")
	f.BoolVar(&s.LimitReads, "limit-reads", false, "reject a Consul, etcd or Redis read whose result exceeds a tenth of --max-memory, instead of risking that limit")
	f.StringVar(&s.LogLevel, "log-level", d.LogLevel, "lowest level to log: debug, info, warn or error")
	f.StringVar(&s.LogFormat, "log-format", d.LogFormat, "log format: text or json")
	f.BoolVar(&s.SparseMetrics, "sparse-metrics", false, "omit from /metrics the label combinations that have never occurred")
	f.BoolVar(&s.QuietHolds, "quiet-holds", false, "keep an idle HTTP hold alive with spaces instead of heartbeat lines, for clients that take any further line for the end of the hold")
	f.StringVar(&s.Etcd.Addr, "etcd", "", "HOST:PORT to listen on for etcd v3 clients (default: disabled)")
	f.StringVar(&s.Etcd.Keyspace, "etcd-keyspace", "", "strong keyspace for etcd clients, created on first use (default: etcd)")
	f.IntVar(&s.EtcdMaxTxnOps, "etcd-max-txn-ops", 0, "most operations in one etcd transaction, up to 4096 (default: 128)")
	f.StringVar(&s.Redis.Addr, "redis", "", "HOST:PORT to listen on for Redis clients (default: disabled)")
	f.StringVar(&s.Redis.Keyspace, "redis-keyspace", "", "keyspace for Redis database 0; database N uses this name with the suffix -N (default: redis)")
	f.Var(&s.RedisStrong, "redis-strong", "comma-separated numbers of the Redis databases that are strong, or 'all'; they are created on first use (default: none)")
	f.BoolVar(&s.RedisLenientScripts, "redis-lenient-scripts", false, "let a Lua script catch the error of a Redis feature that meshkv lacks, and keep its earlier writes, instead of stopping it")
	s.addConsulFlags(f)
	s.ConsulBridge.addFlags(f)
	s.DNS.addFlags(f)
}

// EndpointSettings configure the etcd, Redis or Consul endpoint.
type EndpointSettings struct {
	Addr     string // HOST:PORT to listen on; empty disables the endpoint
	Keyspace string // keyspace that the endpoint serves; empty selects the default
}

// validate sets DataDir to defaultDataDir if needed, and returns the errors that can
// be found without opening the data directory or any port.
func (s *Settings) validate(defaultDataDir string) (errs []error) {
	add := func(err error) {
		if err != nil {
			errs = append(errs, err)
		}
	}
	switch s.Durability {
	case "async", "fsync":
		if s.DataDir == "" {
			s.DataDir = defaultDataDir
		}
		if s.DataDir == "" {
			add(usererr.Usagef("--data-dir is missing: set the node's data directory, or keep the data in memory with --durability memory"))
		}
	case "memory":
	default:
		add(usererr.Usagef("--durability %q: the levels are memory, async and fsync", s.Durability))
	}
	switch logstore.Kind(s.LogStore) {
	case "", logstore.Journal, logstore.BoltDB:
	default:
		add(usererr.Usagef("--log-store %q: use journal or boltdb", s.LogStore))
	}
	if slices.ContainsFunc(s.Join, isBareToken) {
		add(usererr.Usagef("--join: the join token needs the address of a node; use TOKEN@HOST, as printed by 'meshkv join-token'"))
	}
	if slices.Contains(s.Join, invalidQuery) {
		add(errCloudJoin)
	}
	_, err := parseMaxMemory(s.MaxMemory)
	add(err)
	add(s.checkDatacenter())
	add(s.checkConsulAddrs())
	add(s.checkConsulNodeTimeout())
	_, err = s.nodeMeta()
	add(err)
	_, err = parseStrongHistory(s.StrongHistory)
	add(err)
	_, err = parseStartupWait(s.StartupWait)
	add(err)
	return errs
}

// secured reports whether the agent belongs to a secured cluster, or is configured to
// create or join one.
func (s *Settings) secured() bool {
	if s.Init || s.Authority != "" || slices.ContainsFunc(s.Join, func(join string) bool { return strings.Contains(join, "@") }) {
		return true
	}
	return s.hasCertificate()
}

func (s *Settings) hasCertificate() bool {
	_, err := os.Stat(filepath.Join(s.DataDir, securityDir, "node.pem"))
	return s.DataDir != "" && err == nil
}

// isBareToken reports whether a --join entry is a token without @HOST. It must be
// rejected, because resolving it as a host name would leak it to DNS servers.
func isBareToken(join string) bool {
	return !strings.Contains(join, "@") && (strings.HasPrefix(join, "mkvs_") || strings.HasPrefix(join, "mkvj_"))
}

// shutdownTimeouts divides ShutdownTimeout between the endpoints, which
// close first, and the node.
func (s *Settings) shutdownTimeouts() (forEndpoints, forNode time.Duration) {
	total := cmp.Or(s.ShutdownTimeout, node.DefaultShutdownTimeout)
	if s.Etcd.Addr != "" || s.Redis.Addr != "" || s.Consul.Addr != "" {
		forEndpoints = total / 4
	}
	return forEndpoints, total - forEndpoints
}

// nodeConfig translates the settings into a node.Config.
func (s *Settings) nodeConfig(sys System, log *slog.Logger) node.Config {
	join := make([]string, 0, len(s.Join))
	for _, addr := range s.Join {
		join = append(join, remote.WithPort(strings.TrimSpace(addr), remote.MeshPort))
	}
	cfg := node.Config{
		Name: s.Name, Cluster: s.Cluster, Zone: s.Zone, Roles: s.Roles,
		DataDir: s.DataDir, Durability: node.Durability(s.Durability), Keyspaces: s.Keyspaces,
		Bind: s.Bind, Advertise: s.Advertise, HTTP: s.HTTP, Join: join,
		Init: s.Init, Authority: s.Authority, CertNames: s.CertNames, CertAddr: s.CertAddr, AllowCertAddr: s.AllowCertAddr, Insecure: s.Insecure,
		Server: s.Server, BootstrapServers: s.BootstrapServers, LogStore: s.LogStore,
		ReapAfter: s.ReapAfter, LeaveOnStop: s.LeaveOnTerminate, Disposable: s.Disposable, Logger: log,
		SparseMetrics: s.SparseMetrics, ReadyAlone: s.ReadyAlone, QuietHolds: s.QuietHolds, LimitReads: s.LimitReads,
		BootstrapExpect: s.BootstrapExpect, SelfHeal: s.SelfHeal, FailureTimeout: s.FailureTimeout,
		AdminSocket: cmp.Or(s.AdminSocket, "on"), SocketGroup: s.SocketGroup,
	}
	if s.BootstrapExpect != 0 && s.Durability == "memory" {
		cfg.LeaveOnStop = true
	}
	if s.Etcd.Addr != "" {
		cfg.StrongKeyspaces = []string{s.Etcd.Keyspace}
	}
	cfg.StrongKeyspaces = append(cfg.StrongKeyspaces, s.redisOptions().StrongKeyspaces()...)
	cfg.StrongHistory, _ = parseStrongHistory(s.StrongHistory) // validate has reported any error
	cfg.StartupWait, _ = parseStartupWait(s.StartupWait)       // likewise
	cfg.Meta, _ = s.nodeMeta()                                 // likewise
	if s.Consul.Addr != "" {
		cfg.StrongKeyspaces = append(cfg.StrongKeyspaces, s.Consul.Keyspace)
	}
	cfg.SharedNames, cfg.AllowSharedNames = s.consulCertNames()
	_, cfg.ShutdownTimeout = s.shutdownTimeouts()
	sys.Configure(&cfg)
	return cfg
}
