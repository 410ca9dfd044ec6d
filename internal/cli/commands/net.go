package commands

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/containernet/engine"
	"github.com/meshkv/meshkv/internal/containernet/kernel"
	"github.com/meshkv/meshkv/internal/format/display"
)

const (
	// defaultNetDir is the default for --state-dir.
	defaultNetDir = "/var/lib/meshkv-net"
	// netTimeout is the default --timeout of the commands that wait for probes or the daemon.
	netTimeout = 30 * time.Second
)

func (a *app) netCommand() *cobra.Command {
	return parentCommand("net", "Connect containers on different hosts (Linux)",
		a.netInitCommand(), a.netRunCommand(), a.netCreateCommand(), a.netListCommand(), a.netRemoveCommand(), a.netStatusCommand(), a.netLeaveCommand(),
		a.netGuardCommand(), a.netWireGuardCommand())
}

func stateDirFlag(cmd *cobra.Command, dir *string) {
	cmd.Flags().StringVar(dir, "state-dir", defaultNetDir, "directory in which 'meshkv net run' stores this host's subnet")
}

// withKernel calls fn with the kernel of this machine. It fails on other systems than Linux.
func withKernel(fn func(kernel.System) error) error {
	k, err := kernel.Open()
	if err != nil {
		return err
	}
	defer k.Close()
	return fn(k)
}

// withKernelAndNode combines withKernel and withNode.
func (a *app) withKernelAndNode(ctx context.Context, fn func(context.Context, kernel.System, remote.Node) error) error {
	return withKernel(func(k kernel.System) error {
		return a.withNode(ctx, func(ctx context.Context, c remote.Node) error { return fn(ctx, k, c) })
	})
}

// netCatalog returns the service catalog at c, which is a connection from a [remote.Dialer].
func netCatalog(c remote.Node) client.ServiceCatalog { return client.ServicesOf(c.(client.Caller)) }

func (a *app) netInitCommand() *cobra.Command {
	var n containernet.Network
	var tunnel containernet.Tunnel
	cmd := &cobra.Command{
		Use:   "init RANGE [--tunnel wireguard|vxlan]",
		Short: "Create the container network, once per cluster",
		Long: "Create the container network. Each host that runs 'meshkv net run' receives one subnet of RANGE, which must not\n" +
			"overlap any network that the hosts use. The command needs a quorum of servers, and can be repeated. It changes\n" +
			"the range and the VXLAN settings only while no host has a subnet, but --tunnel switches a running network.\n" +
			"WireGuard encrypts the traffic, and crosses NAT. VXLAN does neither, and is meant for one trusted network.",
		Example: "  meshkv net init 10.42.0.0/16 --tunnel wireguard",
		Args:    exactArgs("RANGE"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if n.Range, err = netip.ParsePrefix(args[0]); err != nil {
				return usererr.Usagef("%q is not an address range; use the form 10.42.0.0/16", display.Printable(args[0]))
			}
			if err := cmp.Or(n.Validate(), tunnel.Validate()); err != nil {
				return err
			}
			return a.withKernelAndNode(cmd.Context(), func(ctx context.Context, k kernel.System, c remote.Node) error {
				if a.useLocalNode { // otherwise this machine need not be one of the hosts
					if err := k.CheckRange(n.Range); err != nil {
						return err
					}
				}
				if err := containernet.Init(ctx, c, n, &tunnel); err != nil {
					return fmt.Errorf("net init: %w", err)
				}
				tunnel.Kind = cmp.Or(tunnel.Kind, containernet.VXLAN)
				return a.printDone(map[string]any{"network": n, "max_hosts": n.Capacity(), "tunnel": tunnel}, n.Range.String(),
					fmt.Sprintf("the network %v has a /%d for each of %d hosts, and uses %s on UDP port %d; start 'meshkv net run' on every host",
						n.Range, n.SubnetBits, n.Capacity(), tunnel.Kind, cmp.Or(tunnel.Port, n.Port)))
			})
		},
	}
	cmd.Flags().IntVar(&n.SubnetBits, "subnet-bits", containernet.DefaultSubnetBits, "prefix length of each host's subnet")
	cmd.Flags().StringVar(&tunnel.Kind, "tunnel", "", "tunnel between the hosts: wireguard or vxlan (default: the current one, or vxlan for a new network)")
	cmd.Flags().IntVar(&tunnel.Port, "wireguard-port", 0, fmt.Sprintf("UDP port of WireGuard on all hosts (default: the current one, or %d)", containernet.DefaultWireGuardPort))
	cmd.Flags().IntVar(&n.VNI, "vni", containernet.DefaultVNI, "VXLAN network identifier")
	cmd.Flags().IntVar(&n.Port, "vxlan-port", containernet.DefaultPort, "UDP port of VXLAN on all hosts")
	return a.clientFlags(cmd)
}

func (a *app) netGuardCommand() *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "guard",
		Short: "Install this host's firewall and routing rules, before the engine starts",
		Long: "Install the rules that isolate the networks, and that keep containers' packets from leaving outside the tunnel.\n" +
			"The command needs neither the agent nor the engine. Run it at boot, before the engine restarts its containers; the\n" +
			"package's unit meshkv-net-guard does that. It does nothing while 'meshkv net run' maintains the rules.",
		Example: "  sudo meshkv net guard",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return withKernel(func(k kernel.System) error {
				h, err := containernet.StoredHost(dir)
				if err != nil {
					return err
				}
				if running, err := containernet.Running(k, dir); running || err != nil {
					return err
				}
				_, err = k.Guard(cmd.Context(), h)
				return err
			})
		},
	}
	stateDirFlag(cmd, &dir)
	return cmd
}

// netWireGuardCommand is a process of its own, so that traffic continues while "net run" restarts.
func (a *app) netWireGuardCommand() *cobra.Command {
	return &cobra.Command{
		Use:     kernel.UserspaceCommand,
		Short:   "Run WireGuard in userspace for 'meshkv net run', if the kernel lacks it",
		Example: "  meshkv net " + kernel.UserspaceCommand,
		Hidden:  true,
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return withKernel(func(k kernel.System) error { return k.ServeWireGuard(cmd.Context(), a.stdout) })
		},
	}
}

// printNetLeft reports that node has left the network. Its state described host, which is
// another node if the machine was cloned or renamed.
func (a *app) printNetLeft(node string, host containernet.Host) error {
	doc, text := map[string]any{"left": node, "subnet": host.Subnet}, display.Printable(node)+" has left the network"
	if node != host.Name {
		doc["kept_by"] = host.Name
		text = fmt.Sprintf("%s has discarded the network state of %s, which keeps the subnet %v", display.Printable(node), display.Printable(host.Name), host.Subnet)
	}
	return a.printDone(doc, node, text+"; 'systemctl disable meshkv-net' keeps this machine from joining again at boot")
}

func (a *app) netLeaveCommand() *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "leave",
		Short: "Take this host out of the container network, and free its subnet",
		Long: "Stop 'meshkv net run', remove the device, routes, firewall rules and runtime network that it created, and free\n" +
			"the subnet. The node stays in the cluster. Nothing changes if containers still use the network (exit code 4), or\n" +
			"if the servers have no quorum (5). For a host that is gone, use 'meshkv force-leave'.",
		Example: "  sudo meshkv net leave",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.withKernelAndNode(cmd.Context(), func(ctx context.Context, k kernel.System, c remote.Node) error {
				var node string
				s, err := containernet.LoadState(dir)
				if err == nil {
					node, err = containernet.Leave(ctx, containernet.Options{
						Cluster: c, Catalog: netCatalog(c), Kernel: k, Bridge: k, Runtime: engine.Open(s.Runtime), Dir: dir, Logger: slog.New(slog.DiscardHandler),
					})
				}
				if err != nil {
					return fmt.Errorf("net leave: %w", err)
				}
				return a.printNetLeft(node, s.Host)
			})
		},
	}
	stateDirFlag(cmd, &dir)
	return a.clientFlagsWithTimeout(cmd, netTimeout, "give up after this long; 0 never gives up")
}
