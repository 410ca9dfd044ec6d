package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/listflag"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/containernet/engine"
	"github.com/meshkv/meshkv/internal/containernet/kernel"
	"github.com/meshkv/meshkv/internal/endpoint/dns"
	"github.com/meshkv/meshkv/internal/format/display"
)

const (
	// agentPollInterval is how often "net run" looks for an agent that is not up yet.
	agentPollInterval = 200 * time.Millisecond
	// socketGrace is how long a starting agent may serve its port without its Unix socket.
	socketGrace = 2 * time.Second
)

// netRunFlags holds the flags of "net run".
type netRunFlags struct {
	dir, underlay          string
	vxlanFrom              string
	mtu                    int
	runtime                containernet.RuntimeSpec
	domain, datacenter     string
	allowedRoutes          []string
	forwarders             []string
	containersFirst, relay bool
	logLevel, logFormat    string
	requireWireGuard       bool
}

func (a *app) netRunCommand() *cobra.Command {
	var o netRunFlags
	cmd := &cobra.Command{
		Use:   "run [--runtime docker|podman|cni]",
		Short: "Join the container network, and maintain this host's part of it",
		Long: "Allocate a subnet for this host, create the network 'meshkv' in the container runtime, and keep the routes to the\n" +
			"other hosts, the firewall rules and the containers' names up to date. Run it as root, beside the host's agent;\n" +
			"the package has the unit meshkv-net for it.\n" +
			"Only the first start needs a quorum of servers. Stopping the command keeps the subnet, and containers stay\n" +
			"connected, but they have no DNS until it runs again. Exit code 4: the subnet now belongs to another host, or the\n" +
			"range overlaps a route of this host.",
		Example: "  sudo meshkv net run\n  sudo meshkv net run --runtime cni --underlay wg0",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return withKernel(func(k kernel.System) error { return a.netRun(cmd.Context(), k, o) })
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.runtime.Kind, "runtime", "", "container runtime: docker, podman or cni (default: that of the last run, or the first engine whose socket exists)")
	f.StringVar(&o.runtime.Path, "runtime-path", "", "socket of Docker or podman, or directory for the CNI configuration (default: the runtime's usual one)")
	f.StringVar(&o.underlay, "underlay", "", "interface or local address at which other hosts reach this one (default: the address that the agent advertises)")
	f.BoolVar(&o.relay, "relay", true, "with WireGuard, forward packets between hosts that cannot reach each other")
	f.IntVar(&o.mtu, "mtu", 0, "MTU of the containers (default: that of the underlay interface minus 50; with WireGuard minus 80, and at most 1420)")
	f.StringVar(&o.vxlanFrom, "vxlan-from", "", "source addresses from which to accept VXLAN: hosts, or any if NAT rewrites them (default: that of the last run, or hosts for a new host)")
	f.BoolVar(&o.requireWireGuard, "require-wireguard", false, "never send clear text: use WireGuard even if the network is set, or switched, to VXLAN")
	listflag.Define(f, &o.allowedRoutes, "allow-route", nil, "comma-separated parts of the network's ranges that containers may reach by other routes than the tunnel, in clear text")
	f.StringVar(&o.domain, "dns-domain", dns.DefaultDomain, "DNS domain under which containers find services and nodes")
	f.StringVar(&o.datacenter, "datacenter", dns.DefaultDatacenter, "name of the datacenter in DNS names")
	listflag.Define(f, &o.forwarders, "dns-forward", nil, "comma-separated IP[:PORT] of the resolvers for other names (default: those in /etc/resolv.conf)")
	f.BoolVar(&o.containersFirst, "dns-containers-first", false, "answer for a container's dotted host name or alias even if the other resolvers know that name")
	f.StringVar(&o.logLevel, "log-level", "info", "lowest level to log: debug, info, warn or error")
	f.StringVar(&o.logFormat, "log-format", "text", "log format: text or json")
	stateDirFlag(cmd, &o.dir)
	return a.clientFlags(cmd)
}

func (a *app) netRun(ctx context.Context, k kernel.System, o netRunFlags) error {
	a.queueLog(o.logFormat)
	log, err := agent.NewLogger(a.stderr, o.logLevel, o.logFormat)
	if err != nil {
		return err
	}
	resolver := containernet.Resolver{
		Listen: k.ListenDNS, Domain: o.domain, Datacenter: o.datacenter, ContainersFirst: o.containersFirst,
		OnEngineBridge: k.OnEngineBridge, Dir: o.dir, CacheDir: containernet.CNIDataDir, Logger: log,
	}
	allowedRoutes, err := parseAllowedRoutes(o.allowedRoutes)
	if err != nil {
		return err
	}
	if resolver.Forwarders, err = dns.ParseForwarders(o.forwarders); err != nil {
		return usererr.Usagef("--dns-forward: %w", err)
	}
	if err := (dns.Options{Domain: o.domain, Datacenter: o.datacenter}).Validate(); err != nil {
		return usererr.Usagef("%w", err)
	}
	anySource, ok := map[string]*bool{"": nil, "hosts": new(false), "any": new(true)}[o.vxlanFrom]
	if !ok {
		return usererr.Usagef("--vxlan-from %q: use hosts or any", display.Printable(o.vxlanFrom))
	}
	if strings.Contains(a.addr, ",") {
		return usererr.Usagef("--addr: 'meshkv net run' talks only to this host's agent; pass a single address")
	}
	runtime, err := chooseRuntime(ctx, o.runtime, o.dir)
	if err != nil {
		return err
	}
	c := &lateNode{connected: make(chan struct{})}
	defer c.Close()
	resolver.Catalog = netCatalog(c)
	return containernet.Run(ctx, containernet.Options{
		Cluster: c, Catalog: resolver.Catalog, Kernel: k, Bridge: k, Runtime: engine.Open(runtime), Dir: o.dir, Logger: log,
		Connect: func(ctx context.Context) (err error) {
			if !wait.Closed(c.connected) {
				if c.Node, err = a.awaitLocalAgent(ctx, log); err == nil {
					close(c.connected)
				}
			}
			return err
		},
		Agent: c, Hold: c.Hold, WireGuard: k.WireGuard(), Underlay: o.underlay, MTU: o.mtu, AnySource: anySource, ServeDNS: resolver.Serve,
		RequireWireGuard: o.requireWireGuard, NoRelay: !o.relay, Refusal: a.agentRefusal(), AllowedRoutes: allowedRoutes,
		Ready: func(h containernet.Host) {
			log.Info("container network is ready", "node", h.Name, "subnet", h.Subnet, "mtu", h.MTU, "usage", netUsage(h))
			_, _ = daemon.SdNotify(false, daemon.SdNotifyReady) // systemd treats a lost message as a slow start
		},
	})
}

func parseAllowedRoutes(texts []string) (routes []netip.Prefix, err error) {
	for _, text := range texts {
		route, err := netip.ParsePrefix(strings.TrimSpace(text))
		if err != nil || !route.Addr().Is4() {
			return nil, usererr.Usagef("--allow-route: %q is not an IPv4 range; use the form 10.42.200.0/24", display.Printable(text))
		}
		routes = append(routes, route.Masked())
	}
	return routes, nil
}

// A lateNode is a connection to an agent that may not have started yet. Only Call and Close
// may be used before that.
type lateNode struct {
	remote.Node
	connected chan struct{} // closed once Node is set
}

func (n *lateNode) Call(ctx context.Context, c *client.Call) (client.Reply, error) {
	select {
	case <-n.connected:
		return n.Node.Call(ctx, c)
	case <-ctx.Done():
		return client.Reply{}, fmt.Errorf("%w: the agent has not started", client.ErrUnavailable)
	}
}

func (n *lateNode) Hold(ctx context.Context, e client.HoldEntry) (client.Hold, error) {
	holder, ok := n.Node.(remote.Holder)
	if !ok {
		return nil, errors.New("this connection does not support holds")
	}
	return holder.Hold(ctx, e)
}

func (n *lateNode) Close() error {
	if !wait.Closed(n.connected) {
		return nil
	}
	return n.Node.Close()
}

// netUsage says how to attach a container to the network on h.
func netUsage(h containernet.Host) string {
	network, choices := containernet.NetworkName, ""
	if h.Block().IsValid() {
		network, choices = "NETWORK", "; 'meshkv net ls' lists the networks"
	}
	if h.Runtime == containernet.CNI {
		return fmt.Sprintf("use the CNI network %s, with the name server %v%s", network, containernet.DNSAddr, choices)
	}
	return fmt.Sprintf("%s run --network %s --dns %v --name NAME IMAGE%s", h.Runtime, network, containernet.DNSAddr, choices)
}

// awaitLocalAgent connects to the agent, and waits for it if necessary.
func (a *app) awaitLocalAgent(ctx context.Context, log *slog.Logger) (remote.Node, error) {
	var deniedFor time.Duration
	for first := true; ; first = false {
		c, err := a.dialer().Connect(ctx)
		if err == nil {
			if _, err = c.Status(ctx); err == nil {
				return c, nil
			}
			c.Close()
		}
		switch {
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case errors.Is(err, client.ErrDenied) && a.useLocalNode && deniedFor < socketGrace:
			deniedFor += agentPollInterval
		case exitCode(ctx, err) != codeUnavailable && exitCode(ctx, err) != codeTimeout:
			return nil, err
		case first:
			log.Info("waiting for the agent", "err", err)
		}
		_ = wait.Sleep(ctx, agentPollInterval) // the next round checks ctx
		a.preferSocket()
	}
}

// chooseRuntime completes the runtime that the flags select, from the stored state or by
// detection.
func chooseRuntime(ctx context.Context, flags containernet.RuntimeSpec, dir string) (containernet.RuntimeSpec, error) {
	s, err := containernet.LoadState(dir)
	if err != nil && !errors.Is(err, containernet.ErrNotJoined) {
		return flags, err
	}
	spec := containernet.RuntimeSpec{Kind: cmp.Or(flags.Kind, s.Runtime.Kind, engine.Detect()), Path: flags.Path}
	switch {
	case spec.Kind == "":
		return spec, usererr.Usagef("found neither Docker's nor podman's socket; start one with 'systemctl start docker' or 'systemctl start podman.socket', or pass --runtime cni")
	case engine.DefaultPath(spec.Kind) == "":
		return spec, usererr.Usagef("--runtime %q: the runtimes are docker, podman and cni", display.Printable(spec.Kind))
	case spec.Kind == s.Runtime.Kind:
		spec.Path = cmp.Or(spec.Path, s.Runtime.Path)
	}
	spec.Path, err = filepath.Abs(strings.TrimPrefix(cmp.Or(spec.Path, engine.DefaultPath(spec.Kind)), "unix://"))
	if spec.Path == s.Runtime.Path && s.Runtime.Kind == containernet.Podman { // even if it is down, and its socket is Docker's
		return s.Runtime, err
	}
	return engine.Identify(ctx, spec), err
}
