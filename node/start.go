package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/logqueue"
	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/shortname"
	"github.com/meshkv/meshkv/internal/startup"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/api"
	"github.com/meshkv/meshkv/node/internal/incarnation"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/node/internal/route"
	"github.com/meshkv/meshkv/node/internal/security"
	"github.com/meshkv/meshkv/storage"
)

// Errors that Start returns. Match them with errors.Is.
var (
	// ErrDataDir indicates that the data directory cannot be used.
	ErrDataDir = report.ErrDataDir
	// ErrAddrInUse indicates that another process has bound the mesh or API address.
	ErrAddrInUse = errors.New("address in use")
)

// Start opens the data directory, binds the node's addresses, and returns a running node.
// It does not wait for the nodes in [Config.Join] to answer, unless it has to enroll with
// a join token. ctx limits only the startup; call [Node.Stop] to stop the node. During a slow
// startup, the API answers health probes, and other requests wait; see [Config.StartupWait].
//
// Call [Node.WaitReady] before you rely on the node having the cluster's data.
func Start(ctx context.Context, cfg Config) (*Node, error) {
	n, err := start(ctx, cfg)
	return n, setting.ForGo(err)
}

// start implements Start. Its errors name CLI flags, which Start then replaces with
// Config fields.
func start(ctx context.Context, cfg Config) (_ *Node, err error) {
	named, apiByDefault, clusterByDefault := cfg.Name != "", cfg.HTTP == "", cfg.Cluster == ""
	cfg, release, err := cfg.borrow()
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			release(time.Now().Add(logqueue.FlushTimeout))
		}
	}()
	if err := cfg.checkNoPartialArchive(); err != nil {
		return nil, err
	}
	cfg, plan, err := cfg.planSecurity(ctx)
	if err != nil {
		return nil, err
	}
	if len(cfg.Join) == 0 {
		if cfg.Join, err = cfg.enrollmentSeeds(plan); err != nil {
			return nil, fmt.Errorf("%w: %w", ErrDataDir, err)
		}
	}
	cfg, err = cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	n := &Node{
		cfg:     cfg,
		log:     cfg.Logger.With("node", cfg.Name),
		started: time.Now(),
		owners:  keyspace.NewOwners(),
	}
	n.end.done, n.end.release = make(chan struct{}), release
	stop, cancel := context.WithCancelCause(context.Background())
	n.end.stopC, n.end.cancel = stop.Done(), cancel

	awaitDrops, err := n.open(ctx, plan, named)
	if err != nil {
		return nil, err
	}
	n.unmarkLeft()
	n.warnOfDefaults(apiByDefault, clusterByDefault)
	n.run(stop) // from here on, the shutdown sequence closes what n.open has opened
	n.replicas.AwaitDropsInBackground(awaitDrops)
	if err := n.register(ctx); err != nil {
		n.end.cancel(err)
		<-n.end.done
		if n.end.err != nil {
			err = n.end.err // report the root cause: n.register also fails if the node is already shutting down
		}
		return nil, err
	}
	n.replicas.RepairRegistry(ctx)
	n.log.Info("node started", "mesh", n.MeshAddr(), "api", n.APIAddr(), "data_dir", cfg.DataDir, "durability", cfg.Durability)
	return n, nil
}

// borrow returns c with adapters for the application's logger and transport. The function release
// closes the transport's listener, and waits for the logger until the deadline at most.
func (c Config) borrow() (_ Config, release func(deadline time.Time), err error) {
	log := logqueue.NewHandler(slog.DiscardHandler)
	if c.Logger != nil {
		log = logqueue.NewHandler(c.Logger.Handler())
	}
	c.Logger = slog.New(log)
	stopAccepting := func() {}
	if t := c.Transport; t != nil {
		if c, err = c.withTransport(); err != nil {
			if t.Listener != nil {
				t.Listener.Close()
			}
			return c, nil, err
		}
		stopAccepting = c.Network.(*hostNetwork).accept(c.Logger)
	}
	return c, func(deadline time.Time) {
		stopAccepting()
		log.Flush(min(logqueue.FlushTimeout, time.Until(deadline)))
	}, nil
}

// warnOfDefaults logs the defaults that an application is unlikely to want.
func (n *Node) warnOfDefaults(apiByDefault, clusterByDefault bool) {
	cfg := &n.cfg
	if apiByDefault && !n.Secured() {
		n.log.Warn(`the API is open by default, so any local process can write keys, read this process's stacks and make the node leave; set Config.HTTP to "off", or to the address to keep it`, "api", n.APIAddr())
	}
	if clusterByDefault && cfg.Insecure && !isLoopback(cfg.Bind) {
		n.log.Warn("this node accepts unsecured peers under the default cluster name, so one stale seed can merge it with another application's cluster; " +
			`set Config.Cluster or --cluster to a name of your own on all nodes at once, or to "meshkv" to keep the default`)
	}
	hasPeers := len(cfg.Join) > 0 || cfg.Seeds != nil || len(cfg.BootstrapServers) > 1
	leaves := cfg.LeaveOnStop || cfg.underRun
	if cfg.Server && cfg.inMemory() && hasPeers && !leaves {
		n.log.Warn("this server has no disk and remains a voter after it stops, so replacing a majority of such servers under new names loses all strong keyspaces; use a data directory, node.Run, Config.LeaveOnStop or --leave-on-terminate")
	}
}

// open acquires the node's files and sockets and builds its components, in dependency
// order. If a step fails, open releases what the earlier steps acquired.
//
// named is true if the caller set Config.Name. The returned functions wait until
// obsolete replicas have been deleted from disk.
func (n *Node) open(ctx context.Context, plan *security.Plan, named bool) (awaitDrops []func(context.Context) error, err error) {
	cfg := &n.cfg
	var opened []io.Closer
	defer func() {
		if err != nil {
			for _, c := range slices.Backward(opened) {
				c.Close()
			}
		}
	}()

	listenErr := n.listenEarly(ctx, plan)
	if n.serve.listener != nil {
		opened = append(opened, n.serve.listener)
	}
	state, err := n.openStore(ctx)
	if err != nil {
		return nil, err
	}
	opened = append(opened, n.store)
	if listenErr != nil { // reported only now, because a locked data directory explains a taken address
		return nil, listenErr
	}
	if host, _ := os.Hostname(); !named && cfg.Name != shortname.Of(host) {
		n.log.Info("using the node name stored in the data directory instead of the host name", "host", host)
	}
	if plan.Method == security.MethodEnroll {
		n.serve.listener.SetActivity("waiting for a server to enroll it")
	}
	if n.credentials, err = cfg.openSecurity(ctx, plan, cfg.securityOptions()); err != nil {
		return nil, err
	}
	n.serve.listener.SetActivity(loadingData)
	n.serve.listener.SetVault(n.credentials.Vault())
	opened = append(opened, n.credentials)
	n.started = time.Now() // restart the uptime, because obtaining a certificate may have taken minutes

	inc := n.startIncarnation(&state)
	if n.mesh, err = mesh.New(n.meshConfig(inc)); err != nil {
		return nil, bindError("mesh", setting.Bind, cfg.Bind, err)
	}
	opened = append(opened, n.mesh)

	if awaitDrops, err = n.openEventual(inc, state.Keyspaces); err != nil {
		return nil, err
	}
	state.Keyspaces = nil // the replicas have loaded the data; let the garbage collector free this copy
	n.newStrongServices()
	n.sealer = n.newSealer()
	if err := n.openServices(); err != nil {
		return nil, err
	}
	opened = append(opened, n.services)
	n.security = n.newSecurity()
	var clients *api.Meter
	if n.serve.listener != nil || n.Secured() || cfg.adminSocketPath() != "" { // a node may serve a Unix socket even if the API is off
		clients = api.NewMeter(api.Options{Logger: n.log, Security: n.credentials.Vault()})
	}
	n.status = n.newStatusReporter(clients)
	n.router = n.newRouter()
	n.holds = newHolds(n)
	n.eraser = n.newEraser()
	n.dispatcher = route.NewDispatcher(n.router, n.execute)
	if err := n.buildAPIServers(clients); err != nil {
		return nil, err
	}
	if n.end.adminSocket, err = n.listenAdminSocket(); err != nil {
		return nil, err
	} else if n.end.adminSocket != nil {
		opened = append(opened, n.end.adminSocket)
	}
	if cfg.Server {
		if err := n.openServer(); err != nil {
			return nil, err
		}
	}
	return awaitDrops, nil
}

const loadingData = "loading its data"

// listenEarly binds the API address, unless the API is off. The listener answers liveness
// probes until the node runs.
func (n *Node) listenEarly(ctx context.Context, plan *security.Plan) error {
	if n.cfg.HTTP == "off" {
		return nil
	}
	ln, err := n.cfg.listenAPI(ctx)
	if err != nil {
		return bindError("API", setting.HTTP, n.cfg.HTTP, err)
	}
	n.serve.listener = startup.Listen(ln, startup.WaitLimit(n.cfg.StartupWait), plan.Method != security.MethodNone, loadingData)
	if plan.Method == security.MethodStored {
		n.serve.listener.SetVault(plan.Stored())
	}
	return nil
}

// startIncarnation creates the incarnation (writer ID) for this run of the node, and
// the node's hybrid logical clock (HLC). Every start needs a new incarnation, so that
// two writes never get the same ID. The incarnation's timestamp is later than anything
// in the stored state, even if the wall clock has moved backward.
func (n *Node) startIncarnation(state *storage.State) crdt.Inc {
	state.HLCBound = incarnation.StartingHLC(state.HLCBound, n.cfg.now(), n.log)
	born := max(n.cfg.now().UnixMilli(), state.HLCBound.WallMs())
	for _, st := range state.Keyspaces {
		born = max(born, st.Clock.Horizon().BirthMs()+1)
	}
	inc := crdt.NewInc(born, rand.Uint64())
	n.log = n.log.With("inc", inc.String()) // the log keeps showing this first incarnation even after the node switches to a new one
	n.clock = keyspace.NewClock(state.HLCBound)
	n.owners.Set(inc, keyspace.Owner{Name: n.cfg.Name, State: crdt.OwnerAlive})
	return inc
}

// meshConfig returns the configuration of the mesh. The API address must be bound already,
// because the mesh advertises it.
func (n *Node) meshConfig(inc crdt.Inc) mesh.Config {
	cfg := &n.cfg
	c := mesh.Config{
		Name:      cfg.Name,
		Cluster:   cfg.Cluster,
		Bind:      cfg.Bind,
		Advertise: cfg.Advertise,
		Join:      cfg.Join,
		Discover:  cfg.discover(),
		Timings:   cfg.timings(),
		Inc:       uint64(inc),
		Zone:      cfg.Zone,
		Roles:     cfg.Roles,
		APIAddr:   n.APIAddr(),
		// After a restart, the mesh dials the members in this file as well as the seeds.
		SnapshotPath: n.inDir(membersFile),
		IdentityPath: n.inDir(identityFile),
		ReapAfter:    cfg.ReapAfter,
		Network:      cfg.Network,
		Now:          cfg.Now,
		Logger:       n.log,
	}
	if n.Secured() { // a nil *Vault would make the Security interface non-nil
		c.Security, c.Permissive, c.Joining = n.credentials.Vault(), cfg.Insecure, n.credentials.AcceptEnrollment
	}
	return c
}

// buildAPIServers creates the API servers for clients and for other nodes. clients is nil if the node serves
// no API.
func (n *Node) buildAPIServers(clients *api.Meter) (err error) {
	common := api.Options{
		Logger:          n.log,
		MaxMemory:       n.capacity.Memory.Limit,
		LimitReads:      n.cfg.LimitReads,
		Security:        n.credentials.Vault(),
		Permissive:      n.cfg.Insecure,
		RotateAuthority: n.security.RotateCA,
		CheckRevocation: n.security.CheckRevocation,
		CheckClock:      n.security.CheckClock,
		Services:        n.services,
		Holds:           n.holds,
	}
	if clients != nil {
		if n.serve.registry, err = n.newMetricsRegistry(); err != nil {
			return fmt.Errorf("register metrics: %w", err)
		}
		o := common
		o.Meter = clients
		o.Registry, o.Audit, o.Served = n.serve.registry, n.credentials.Audit(), n.cfg.Served
		o.Host, _, _ = net.SplitHostPort(n.cfg.HTTP)
		n.serve.clients = n.newAPIServer(n.dispatcher, o)
	}
	if n.serve.local = n.serve.clients; n.serve.local == nil {
		n.serve.local = n.newAPIServer(n.dispatcher, common)
	}
	common.Nodes, common.Services, common.Holds = true, nil, nil // no node may change the services of another
	n.serve.members = n.newAPIServer(n.dispatcher.ForPeers(), common)
	return nil
}

// register finishes the startup. It persists an upper bound for the node's timestamps,
// publishes the node in the member directory, and marks the node's previous run as ended.
// In that order, the new record replaces the old one, which would otherwise take an op to
// delete. A full disk does not fail the start, because these writes are persisted
// once there is free space.
func (n *Node) register(ctx context.Context) error {
	if n.writer != nil {
		if err := n.clock.ExtendAt(ctx, n.cfg.now(), n.writer); err != nil && !errors.Is(err, storage.ErrFull) {
			return fmt.Errorf("%w: %w", ErrDataDir, err)
		}
	}
	if err := n.directory.Register(ctx); err != nil && !errors.Is(err, storage.ErrFull) {
		return err
	}
	if n.writer == nil {
		return nil
	}
	if err := n.incarnations.SupersedePrevious(); err != nil {
		return err
	}
	n.handoff.InheritUnreplicated()
	return nil
}

// bindError explains why the node cannot listen on addr. what names the listener, such
// as "API", and name is the setting that has its address.
func bindError(what string, name setting.Name, addr string, err error) error {
	if oserr.Is(err, syscall.EADDRINUSE) || errors.Is(err, mesh.ErrAddrInUse) {
		return setting.Errorf("%w: %s address %s is taken: stop the other process or choose another with %s", ErrAddrInUse, what, addr, name)
	}
	if errors.Is(err, mesh.ErrConfig) {
		return fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if op := (*net.OpError)(nil); errors.As(err, &op) {
		err = op // the mesh's wrapping repeats the address
	}
	return setting.Errorf("%w: listen on %s address %s (%s): %w", ErrConfig, what, addr, name, err)
}
