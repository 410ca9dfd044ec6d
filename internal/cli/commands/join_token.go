package commands

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/role"
)

func (a *app) joinTokenCommand() *cobra.Command {
	var (
		o     client.JoinTokenOptions
		valid time.Duration
	)
	cmd := &cobra.Command{
		Use:   "join-token [--server] [--valid D] [--rotate]",
		Short: "Print the command, with a join token, that adds a node",
		Long: "Create a join token, and print the command that adds a node to the secured cluster with it. A join token admits any number of machines\n" +
			"until it expires: by default after an hour for servers, and after a day for other nodes. The command names every\n" +
			"running server. With -o raw, print only TOKEN@HOST with this server, the format of MESHKV_JOIN. Run it on a server.",
		Example: "  meshkv join-token\n  meshkv join-token --server --valid 10m",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case !cmd.Flags().Changed("valid") && o.Server:
				valid = serverTokenTTL
			case valid < 0 || valid%time.Second != 0:
				return usererr.Usagef("--valid %v: use whole seconds, or 0 for a join token that never expires", valid)
			}
			o.Valid = valid
			return a.withAdministrator(cmd.Context(), func(ctx context.Context, c administrator) error {
				t, err := c.NewJoinToken(ctx, o)
				if err != nil {
					return fmt.Errorf("join-token: %w", err)
				}
				if o.Rotate {
					fmt.Fprintln(a.stderr, "all earlier join tokens are now void; replace those that scripts and autoscaling groups use")
				}
				join := t.Token + "@" + withoutPort(t.Addr, remote.MeshPort)
				hosts := joinHosts(ctx, c, t.Addr)
				switch a.output {
				case formatJSON:
					return a.printJSON(struct {
						Join   string   `json:"join"`
						Server bool     `json:"server"`
						Valid  string   `json:"valid"`
						Hosts  []string `json:"hosts"`
					}{join, o.Server, valid.String(), hosts})
				case formatRaw:
					_, err = fmt.Fprintln(a.stdout, join)
				default:
					_, err = fmt.Fprintln(a.stdout, a.joinCommandLine(t.Token+"@"+strings.Join(hosts, ","), a.toTerminal))
				}
				return err
			})
		},
	}
	cmd.Flags().BoolVar(&o.Server, "server", false, "create a join token for servers; servers receive the CA's private key and vote in strong keyspaces")
	cmd.Flags().DurationVar(&valid, "valid", memberTokenTTL, "how long the join token is valid; 0 means that it never expires")
	cmd.Flags().BoolVar(&o.Rotate, "rotate", false, "invalidate all earlier join tokens; nodes that have already joined are not affected")
	cmd.Flags().StringArrayVar(&o.Names, "dns", nil, "additional host name for the certificates of joining nodes, for browsers and curl")
	disableEnv(cmd, "server", "rotate")
	return a.clientFlags(cmd)
}

// joinHosts returns own, the mesh address of the server c, and those of the other running servers
// that accept connections. A join command with all of them outlasts the loss of any one.
func joinHosts(ctx context.Context, c administrator, own string) []string {
	hosts := []string{withoutPort(own, remote.MeshPort)}
	for _, m := range membersOf(ctx, c) {
		dialable := m.Status == client.MemberAlive && m.Connection != client.ConnectionRelay
		if dialable && slices.Contains(m.Roles, role.Server) && !m.Self && m.Addr != own {
			hosts = append(hosts, withoutPort(m.Addr, remote.MeshPort))
		}
	}
	return hosts
}

// membersOf returns the members that the node c lists, or nil if it does not answer. It serves
// output that a command can do without.
func membersOf(ctx context.Context, c any) (members []client.Member) {
	if cluster, ok := c.(client.Cluster); ok {
		members, _ = cluster.Members(ctx)
	}
	return members
}

// withoutPort removes the port from addr if it equals port and the host is not an IPv6
// address.
func withoutPort(addr, port string) string {
	host, p, err := net.SplitHostPort(addr)
	if err != nil || p != port || net.JoinHostPort(host, port) != host+":"+port {
		return addr
	}
	return host
}

func (a *app) revokeCommand() *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "revoke NODE [--force]",
		Short: "Revoke a node's certificate and remove it from the cluster",
		Long: "Revoke a node's certificate, for example because its machine was stolen. All nodes disconnect from it, and it is\n" +
			"removed from the members. Its data stays on its disk. The name can only join again with a join token that is\n" +
			"issued afterwards. Older join tokens still admit other names: invalidate them with 'meshkv join-token --rotate'.\n\n" +
			"The command refuses a name that the server does not know, and a voter without which a strong keyspace would lose\n" +
			"its quorum, unless you pass --force. Run it on a server.",
		Example: "  meshkv revoke host-3",
		Args:    exactArgs("NODE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withAdministrator(cmd.Context(), func(ctx context.Context, c administrator) error {
				server := a.isServer(ctx, c, args[0]) // look this up before the revocation removes the member
				revoke := c.RevokeNode
				if force {
					revoke = c.ForceRevokeNode
				}
				if err := revoke(ctx, args[0]); err != nil {
					return fmt.Errorf("revoke %s: %w", display.Printable(args[0]), err)
				}
				if server {
					fmt.Fprintf(a.stderr, "%s was a server, so its disk has the cluster's CA key: anyone with that disk can add nodes until 'meshkv ca rotate' replaces the CA\n", display.Printable(args[0]))
				}
				if a.output == formatTable {
					fmt.Fprintln(a.stderr, "if that machine has a join token, it can still join under another name; 'meshkv join-token --rotate' voids all join tokens")
				}
				return a.printDone(map[string]any{"revoked": args[0]}, args[0], display.Printable(args[0])+" is revoked")
			})
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "revoke the node even if its name is unknown, or if a strong keyspace would lose its quorum")
	disableEnv(cmd, "force")
	return a.clientFlags(cmd)
}

// isServer reports whether the named member is a server. It returns false if that
// cannot be determined.
func (a *app) isServer(ctx context.Context, c administrator, name string) bool {
	return slices.ContainsFunc(membersOf(ctx, c), func(m client.Member) bool { return m.Name == name && slices.Contains(m.Roles, role.Server) })
}
