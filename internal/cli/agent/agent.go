// Package agent runs a node as a daemon, and implements "meshkv agent" and "meshkv
// dev".
//
// It adds to package node what a standalone process needs: [Settings] with a TOML
// file that can be reloaded ([Config]), the etcd, Redis and Consul endpoints, logging and
// tracing, and systemd notifications. [Start] returns an [Agent] that already serves, and [Agent.Run] blocks
// until it has stopped. [Check] validates settings without starting anything.
//
// Start assumes that the agent owns the process. It tunes the garbage collector and
// the memory limit unless GOGC and GOMEMLIMIT are set, and as root it switches to the
// user who owns the data directory. Error messages name settings by their flags.
package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/cli/traces"
	"github.com/meshkv/meshkv/internal/endpoint/consul"
	"github.com/meshkv/meshkv/internal/services"
	"github.com/meshkv/meshkv/node"
)

// Options configure [Start], [StartDev] and [Check].
type Options struct {
	// Settings configure the node and its endpoints.
	Settings Settings
	// Config records where Settings came from, which enables reloading. If it is nil,
	// only the log level and the services from files can change at run time.
	Config *Config
	// DefaultDataDir is used if Settings.DataDir is empty.
	DefaultDataDir string
	// Enrolled means that the agent runs the node of meshkv.service, and that this node is a member
	// of a secured cluster. The agent then refuses to lose its security unintentionally.
	Enrolled bool
	// Log receives the log. Default: discard.
	Log io.Writer
	// QuietIfSecured raises the log level to warn if the node is secured. Set it if the
	// caller prints its own summary of the startup.
	QuietIfSecured bool
	// Reload triggers a reload of the configuration and service files for each value that it
	// delivers, typically SIGHUP. It may be nil.
	Reload <-chan os.Signal
	// LookupEnv reads GOGC, GOMEMLIMIT, and the variables of OpenTelemetry and Consul. Default:
	// [os.LookupEnv].
	LookupEnv func(name string) (string, bool)
	// System opens the listeners. Default: [OSSystem].
	System System
}

func (o *Options) setDefaults() {
	if o.Config == nil {
		o.Config = newConfig("")
	}
	if o.Log == nil {
		o.Log = io.Discard
	}
	if o.LookupEnv == nil {
		o.LookupEnv = os.LookupEnv
	}
	if o.System == nil {
		o.System = OSSystem{}
	}
}

func (o *Options) getenv(name string) string {
	value, _ := o.LookupEnv(name)
	return value
}

// An Agent is a running node with its endpoints. The caller must call either
// [Agent.Run] or [Agent.Stop], exactly once.
type Agent struct {
	node        *node.Node
	settings    Settings
	log         *slog.Logger
	scripts     scriptRunner
	etcd, redis *endpoint // nil if disabled
	consul      *endpoint // nil if disabled
	dns         *endpoint // nil if disabled

	// skippedFiles has the malformed service files that the start skipped, and that have defined
	// nothing since. Only reloads use it, which Config serializes.
	skippedFiles map[string]bool
	misspelled   map[consul.FileKey]bool // likewise, the keys that every read of the files has skipped

	handovers *services.Handovers // declares the service files; nil without a bridge

	cancelReloads context.CancelFunc // interrupts the checks that a reload runs; nil until reloads are possible

	tasks []func(context.Context) // background loops that Run starts
	wg    sync.WaitGroup          // counts the tasks and the servers' goroutines
}

// Start validates the settings, starts a node, and starts serving its endpoints. ctx
// limits only the startup. Invalid settings yield a [*usererr.UsageError].
func Start(ctx context.Context, o Options) (*Agent, error) {
	a, err := start(ctx, o)
	if err != nil {
		notifyStatus(err.Error())
	}
	return a, err
}

func start(ctx context.Context, o Options) (*Agent, error) {
	o.setDefaults()
	a := &Agent{settings: o.Settings}
	s, c := &a.settings, o.Config
	log, err := newLogger(c.logTo(o.Log), s.LogLevel, s.LogFormat, c.level)
	if err != nil {
		return nil, err
	}
	a.log, a.scripts.log, c.log = log, log, log
	if err := cmp.Or(s.validate(o.DefaultDataDir)...); err != nil {
		return nil, err
	}
	if err := s.checkStillEnrolled(o.Enrolled); err != nil {
		return nil, o.stayDownIfStartable(ctx, s, err)
	}
	for _, warning := range append(exposedSecrets(c.path, s), s.joinWarnings()...) {
		log.Warn(warning)
	}
	memory, err := parseMaxMemory(s.MaxMemory)
	if err != nil {
		return nil, err
	}
	fromFiles, err := s.readServiceFiles(&a.scripts, atStart)
	if err != nil {
		return nil, err
	}
	bridged, err := o.bridgeClient()
	if err != nil {
		return nil, err
	}
	tuneGC(o.LookupEnv)
	setMemoryLimit(memory, o.LookupEnv)
	if err := failpoint.Start(); err != nil {
		return nil, usererr.Usagef("%w", err)
	}
	if o.QuietIfSecured && s.secured() {
		c.level.Set(slog.LevelWarn)
	}
	spans, err := traces.New(o.getenv, node.Version(), log)
	if err != nil { // not fatal: the variables may be meant for other applications
		log.Warn("tracing is disabled because of an invalid OpenTelemetry configuration", "err", err)
	}
	if s.Durability != "memory" {
		wasRoot := os.Geteuid() == 0
		if err := switchToDirOwner(s.DataDir); err != nil {
			return nil, err
		}
		if uid := os.Geteuid(); wasRoot && uid != 0 {
			if err := checkAuthorityAccess(s, uid, os.ReadFile); err != nil {
				return nil, err
			}
		}
	}

	err = a.openPatiently(ctx, o, func() (err error) {
		if err = a.listen(o.System); err == nil {
			cfg := s.nodeConfig(o.System, log)
			if spans != nil {
				cfg.Served = spans.Served
			}
			cfg.MaxMemory, cfg.Agent = memory, bridgeHost{c, bridged != nil}
			started := a.refuseWhileEnrolling(cfg.StartupWait)
			a.node, err = startNode(ctx, cfg)
			started()
		}
		if err != nil {
			a.closeEndpoints()
		}
		return err
	})
	if errors.Is(err, node.ErrAddrInUse) && s.Durability != "memory" && node.InUse(s.DataDir) {
		text := "this node's agent is already running, so the data directory " + s.DataDir + " is in use: " +
			"stop that agent first, or give a second node its own --data-dir and addresses"
		return nil, &usererr.Error{Text: text, Cause: err}
	}
	if err != nil {
		return nil, err
	}
	c.onMaxMemory(func(memory int64) {
		setMemoryLimit(memory, o.LookupEnv)
		a.node.SetMaxMemory(memory)
	})

	a.serveEtcd()
	if err := a.serveRedis(); err != nil {
		return nil, errors.Join(err, a.Stop(ctx))
	}
	if err := a.declareAtStart(fromFiles); err != nil {
		return nil, errors.Join(err, a.Stop(ctx))
	}
	a.skippedFiles, a.misspelled = fromFiles.Skipped, fromFiles.Misspelled
	var running context.Context
	running, a.cancelReloads = context.WithCancel(context.WithoutCancel(ctx))
	c.onServiceFiles(s.ServiceFiles, func(paths []string) (bool, []string, error) { return a.reloadServiceFiles(running, paths) })
	a.startBridge(ctx, bridged)
	if err := a.serveConsul(); err != nil {
		return nil, errors.Join(err, a.Stop(ctx))
	}
	if err := a.serveDNS(); err != nil {
		return nil, errors.Join(err, a.Stop(ctx))
	}
	a.tasks = append(a.tasks,
		func(ctx context.Context) { runWatchdog(ctx, a.node) },
		func(ctx context.Context) { reportReadiness(ctx, a.node.NotReady) },
		func(ctx context.Context) { c.reloadOn(ctx, o.Reload) })
	if spans != nil {
		a.tasks = append(a.tasks, func(ctx context.Context) { spans.Run(ctx, a.node.Name()) })
	}
	return a, nil
}

// StartDev starts a single server that keeps its data in memory. Unlike [Start], it
// opens no endpoint for other protocols and changes no process-wide settings.
func StartDev(ctx context.Context, o Options) (*Agent, error) {
	o.setDefaults()
	s := o.Settings
	s.Durability, s.Server, s.BootstrapServers = "memory", true, []string{s.Name}
	log, err := NewLogger(o.Log, s.LogLevel, s.LogFormat)
	if err != nil {
		return nil, err
	}
	if err := s.resolveInterfaces(); err != nil {
		return nil, err
	}
	cfg := s.nodeConfig(o.System, log)
	cfg.TemporaryHistory = true
	n, err := startNode(ctx, cfg)
	if err != nil {
		return nil, err
	}
	return &Agent{node: n, settings: s, log: log}, nil
}

// startNode starts a node, and reports an invalid configuration as a usage error.
func startNode(ctx context.Context, cfg node.Config) (*node.Node, error) {
	n, err := node.Start(ctx, cfg)
	return n, nodeError(err)
}

// listen resolves the interface names in the settings, and binds the addresses of the enabled endpoints.
func (a *Agent) listen(sys System) (err error) {
	s := &a.settings
	if err := s.resolveInterfaces(); err != nil {
		return err
	}
	if a.etcd, err = listenEtcd(sys, s); err != nil {
		return err
	}
	if a.redis, err = listenRedis(sys, s); err != nil {
		return err
	}
	if a.consul, err = listenConsul(sys, s); err != nil {
		return err
	}
	a.dns, err = listenDNS(sys, s)
	return err
}

// Node returns the agent's node.
func (a *Agent) Node() *node.Node { return a.node }

// Addresses identify a running agent and its listeners, for the process that started
// it. Inc is the node's incarnation, an ID that distinguishes this run of the node from
// earlier ones.
type Addresses struct {
	Name string `json:"name"`
	Inc  string `json:"inc"`
	Mesh string `json:"mesh"`
	API  string `json:"api"`
	Etcd string `json:"etcd,omitempty"`

	Redis  string `json:"redis,omitempty"`
	Consul string `json:"consul,omitempty"`
	DNS    string `json:"dns,omitempty"`
}

// Addresses returns the addresses on which the agent listens.
func (a *Agent) Addresses() Addresses {
	n := a.node
	return Addresses{n.Name(), n.Inc(), n.MeshAddr(), n.APIAddr(), a.etcd.addr(), a.redis.addr(), a.consul.addr(), a.dns.addr()}
}

// Run notifies systemd that the agent is ready, and serves until ctx is done or the
// node stops by itself. It returns nil after a graceful shutdown or after the node
// has left the cluster, and an error if the node failed.
func (a *Agent) Run(ctx context.Context) error {
	defer a.wg.Wait()
	// Keep the background tasks running after ctx is done, until the endpoints have
	// drained. The watchdog and tracing then also cover the last requests.
	tasksCtx, stopTasks := context.WithCancel(context.WithoutCancel(ctx))
	for _, task := range a.tasks {
		a.wg.Go(func() { task(tasksCtx) })
	}
	select {
	case <-ctx.Done():
	case <-a.node.Done():
	}
	a.closeEndpoints()
	stopTasks()
	if !wait.Closed(a.node.Done()) {
		return a.stopNode(ctx)
	}
	if err := a.node.Err(); err != nil {
		notifyStatus(err.Error())
		return fmt.Errorf("the node stopped: %w", err)
	}
	a.log.Info("node has left and stopped", "node", a.node.Name())
	return nil
}

// Stop shuts down an agent that was started but will not be run. It takes at most
// Settings.ShutdownTimeout, even if ctx is already done.
func (a *Agent) Stop(ctx context.Context) error {
	defer a.wg.Wait()
	a.closeEndpoints()
	return a.stopNode(ctx)
}

// closeEndpoints interrupts any reload, and closes the endpoints concurrently. They close before
// the node stops, so that their requests in flight can still complete.
func (a *Agent) closeEndpoints() {
	if a.cancelReloads != nil {
		a.cancelReloads()
	}
	var wg sync.WaitGroup
	wg.Go(a.etcd.close)
	wg.Go(a.redis.close)
	wg.Go(a.consul.close)
	wg.Go(a.dns.close)
	wg.Wait()
}

// stopNode stops the node gracefully, even if ctx is already done.
func (a *Agent) stopNode(ctx context.Context) error {
	notifySystemd(daemon.SdNotifyStopping)
	a.log.Info("node is stopping", "node", a.node.Name())
	_, timeout := a.settings.shutdownTimeouts()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	if err := a.node.Stop(ctx); err != nil {
		return fmt.Errorf("stop: %w", setting.ForCLI(err))
	}
	a.log.Info("node has stopped", "node", a.node.Name())
	return nil
}
