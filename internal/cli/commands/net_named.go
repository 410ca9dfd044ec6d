package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/containernet/kernel"
	"github.com/meshkv/meshkv/internal/format/display"
)

func (a *app) netCreateCommand() *cobra.Command {
	var addresses string
	var d containernet.Definition
	var o containernet.CreateOptions
	cmd := &cobra.Command{
		Use:   "create NAME",
		Short: "Create an isolated network for one application, on every host",
		Long: "Create a network with its own addresses and names. It appears under NAME in the container runtime of every host, and\n" +
			"its containers reach no container of another network. The command needs no quorum, and can be repeated. It waits a\n" +
			"few seconds for the hosts; one that is unreachable creates the network when it returns.\n" +
			"The first network selects a range that avoids the hosts' routes, name servers and open connections.\n" +
			"Exit code 4: the addresses are in use, or Docker Swarm has the name, and nothing is created. Or a host cannot create\n" +
			"the network, for example because its runtime has another with that name; the others keep it, and that host retries.",
		Example: "  meshkv net create shop\n  meshkv net create backend --internal",
		Args:    exactArgs("NAME"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			d.Name = args[0]
			if d.Range, err = netip.ParsePrefix(addresses); err != nil && addresses != "" {
				return usererr.Usagef("--range: %q is not an address range; use the form 10.48.0.0/13", display.Printable(addresses))
			}
			if err := containernet.CheckName(d.Name); err != nil {
				return err
			}
			return a.withNode(cmd.Context(), func(ctx context.Context, c remote.Node) error {
				if k, err := kernel.Open(); err == nil {
					defer k.Close()
					if a.useLocalNode { // otherwise this machine need not be one of the hosts
						o.Uses, _ = k.Uses() // the daemon reports an error
					}
				}
				n, err := containernet.CreateNetwork(ctx, c, netCatalog(c), d, o)
				if refusal, ok := errors.AsType[containernet.NotCreatedError](err); ok && a.output == formatJSON {
					_ = a.printJSON(refusal.Status) // err already sets the exit code
				}
				if err != nil {
					return fmt.Errorf("net create: %w", err)
				}
				return a.reportNetwork(n)
			})
		},
	}
	cmd.Flags().StringVar(&addresses, "range", "", "addresses of all named networks; only the first can choose them (default: a free range; 10.48.0.0/13 if possible, for a /16 with /24 subnets)")
	cmd.Flags().BoolVar(&d.Internal, "internal", false, "keep the network's containers from connecting to the LAN and the internet")
	cmd.Flags().BoolVar(&o.Strict, "strict", false, "create nothing unless every host confirms that its runtime answers, and that the name and the addresses are free")
	return a.clientFlagsWithTimeout(cmd, netTimeout, "give up after this long; 0 never gives up")
}

func (a *app) netRemoveCommand() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "rm NAME",
		Short: "Remove a named network that has no containers",
		Long: "Remove a named network from every host. The command needs no quorum, and names the hosts that have not removed the\n" +
			"network yet. Each of them keeps its subnet until it has learned of the removal and its containers there are gone.\n" +
			"The command also names the stopped containers of the network, which cannot start without it.\n" +
			"Exit code 3: there is no such network; 4: it has running containers.",
		Example: "  meshkv net rm shop",
		Args:    exactArgs("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := a.confirmOnTerminal(cmd.Context(), yes, "This removes the network "+args[0]+" from every host, and frees its addresses.", args[0]); err != nil {
				return err
			}
			return a.withNode(cmd.Context(), func(ctx context.Context, c remote.Node) error {
				n, err := containernet.RemoveNetwork(ctx, c, netCatalog(c), args[0])
				if err != nil {
					return fmt.Errorf("net rm: %w", err)
				}
				return a.reportNetwork(n)
			})
		},
	}
	yesFlag(cmd, &yes)
	return a.clientFlagsWithTimeout(cmd, netTimeout, "give up after this long; 0 never gives up")
}

// reportNetwork describes the hosts that have not created or removed a network.
func (a *app) reportNetwork(n containernet.NetworkStatus) error {
	name := n.Name
	text := fmt.Sprintf("the network %s is ready on %d of %d hosts, with addresses from %v", name, n.ReadyHosts(), len(n.Hosts), n.Range)
	if n.Removed {
		text = "removed the network " + name
	} else if n.Internal {
		text += "; it is internal"
	}
	var failed []string
	for _, h := range n.Hosts {
		if n.Removed || !h.Ready || h.Agent != client.MemberAlive {
			text += "\n" + display.Printable(h.Name+": "+n.Describe(h))
		}
		if !n.Removed && h.Problem != "" && h.Agent == client.MemberAlive {
			failed = append(failed, display.Printable(h.Name))
		}
	}
	for _, note := range n.Notes {
		text += "\nnote: " + display.Printable(note)
	}
	if err := a.printDone(n, name, text); err != nil || len(failed) == 0 {
		return err
	}
	return fmt.Errorf("%w: the network cannot be created on %s, for the reason above; 'meshkv net run' retries until that is fixed, or until you run 'meshkv net rm %s'. "+
		"Note: the network's definition stays; 'meshkv net create --strict' creates nothing unless every host passes its checks", client.ErrConflict, strings.Join(failed, ", "), name)
}

func (a *app) netListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "ls [NAME]",
		Short: "List the networks, or the hosts and containers of one",
		Long: "List the shared network 'meshkv' and the named networks. With NAME, list that network's subnet and containers on\n" +
			"each host. The command needs no quorum.",
		Example: "  meshkv net ls\n  meshkv net ls shop",
		Args:    optionalArg("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withNode(cmd.Context(), func(ctx context.Context, c remote.Node) error {
				networks, err := containernet.Networks(ctx, c, netCatalog(c))
				if err != nil {
					return fmt.Errorf("net ls: %w", err)
				}
				if len(args) == 0 {
					return a.printNetworks(networks)
				}
				n, err := containernet.FindNetwork(networks, args[0])
				if err != nil {
					return fmt.Errorf("net ls: %w", err)
				}
				return a.printNetwork(n)
			})
		},
	}
	return a.clientFlags(cmd)
}

func (a *app) printNetworks(networks []containernet.NetworkStatus) error {
	if a.output == formatJSON {
		return a.printJSON(networks)
	}
	if a.output == formatRaw {
		for _, n := range networks {
			fmt.Fprintln(a.stdout, n.Name)
		}
		return nil
	}
	table := display.NewTable(a.stdout, "NETWORK", "KIND", "HOSTS", "CONTAINERS")
	for _, n := range networks {
		kind := "isolated"
		if n.Removed {
			kind = "removed"
		} else if n.Name == containernet.NetworkName {
			kind = "shared"
		} else if n.Internal {
			kind = "internal"
		}
		table.Row(n.Name, kind, fmt.Sprintf("%d of %d", n.ReadyHosts(), len(n.Hosts)), display.Int(len(n.Containers)))
	}
	return table.Flush()
}

func (a *app) printNetwork(n containernet.NetworkStatus) error {
	if a.output == formatJSON {
		return a.printJSON(n)
	}
	if a.output == formatRaw {
		for _, c := range n.Containers {
			fmt.Fprintf(a.stdout, "%s\t%s\t%s\n", display.Printable(c.Name), display.Printable(c.Host), c.Address)
		}
		return nil
	}
	table := display.NewTable(a.stdout, "HOST", "SUBNET", "AGENT", "CONTAINERS", "STATE")
	for _, h := range n.Hosts {
		subnet, names := "-", []string{}
		if h.Subnet.IsValid() {
			subnet = h.Subnet.String()
		}
		for _, c := range n.Containers {
			if c.Host == h.Name {
				names = append(names, c.Name)
			}
		}
		table.Row(display.Printable(h.Name), subnet, string(h.Agent), display.Printable(cmp.Or(strings.Join(names, ", "), "-")), display.Printable(n.Describe(h)))
	}
	return table.Flush()
}
