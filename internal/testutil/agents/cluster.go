package agents

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/testutil/freeport"
)

// Options configure a cluster.
type Options struct {
	Binary string // path of the meshkv binary; see [Binary]
	Agents int    // number of agents, which are named n1, n2 and so on
	// Servers is the number of agents, counted from the first, that are servers. The first
	// three bootstrap the cluster.
	Servers int
	Secured bool     // agents use certificates, and clients an access token or the admin socket
	Flags   []string // additional flags of every agent
	// Parent is the directory in which Cluster.Dir is created. Default: the system's
	// temporary directory. A secured cluster needs a short path, for its Unix sockets.
	Parent string
}

// A Cluster is a set of agents.
type Cluster struct {
	Agents []*Agent
	Dir    string // holds the agents' data and logs; Close removes it

	options Options
	ca      CA
}

// New creates a cluster without starting its agents. The caller must close it.
func New(ctx context.Context, o Options) (*Cluster, error) {
	dir, err := os.MkdirTemp(o.Parent, "meshkv-")
	if err != nil {
		return nil, err
	}
	c := &Cluster{Dir: dir, options: o}
	if o.Secured {
		c.ca, err = NewCA(ctx, o.Binary, filepath.Join(dir, "ca"))
	}
	for err == nil && len(c.Agents) < o.Agents {
		_, err = c.Add(defaultName(len(c.Agents)))
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func defaultName(i int) string { return fmt.Sprintf("n%d", i+1) }

// Secured reports whether the cluster is secured.
func (c *Cluster) Secured() bool { return c.options.Secured }

// Add adds an agent to the cluster without starting it.
func (c *Cluster) Add(name string) (*Agent, error) {
	addrs, err := freeport.Addrs(2)
	if err != nil {
		return nil, err
	}
	i, data := len(c.Agents), filepath.Join(c.Dir, name)
	a := &Agent{
		Daemon: Daemon{Name: name, Binary: c.options.Binary, Log: data + ".log"},
		Mesh:   addrs[0], API: addrs[1], Data: data,
		Signer:  i < max(c.options.Servers, 1),
		Flags:   slices.Concat(ServerFlags(i, c.options.Servers), c.options.Flags),
		cluster: c,
	}
	c.Agents = append(c.Agents, a)
	return a, nil
}

// ServerFlags returns the flags that give the agent with index i its role in a cluster
// whose first agents, n1 and so on, are servers. The first three bootstrap the cluster.
func ServerFlags(i, servers int) []string {
	var first []string
	for j := range min(servers, 3) {
		first = append(first, defaultName(j))
	}
	switch {
	case i < len(first):
		return []string{"--server", "--bootstrap-servers", strings.Join(first, ",")}
	case i < servers:
		return []string{"--server"}
	}
	return nil
}

// joinFlags returns the flags with which a finds the cluster and is admitted to it.
func (c *Cluster) joinFlags(a *Agent) (flags []string) {
	seeds := a.Join
	if seeds == nil {
		for _, earlier := range c.Agents[:slices.Index(c.Agents, a)] {
			if len(seeds) < 3 && (earlier.Signer || !c.Secured()) {
				seeds = append(seeds, earlier.Mesh)
			}
		}
	}
	if c.Secured() {
		return c.ca.JoinFlags(a.Signer, seeds)
	}
	if !isLoopback(a.Mesh) || !isLoopback(a.API) {
		flags = []string{"--insecure"}
	}
	return append(flags, joinFlag("", seeds)...)
}

func isLoopback(addr string) bool {
	parsed, err := netip.ParseAddrPort(addr)
	return err == nil && parsed.Addr().IsLoopback()
}

// joinFlag returns the --join flag for seeds, with prefix before each of them.
func joinFlag(prefix string, seeds []string) []string {
	if len(seeds) == 0 {
		return nil
	}
	return []string{"--join", prefix + strings.Join(seeds, ","+prefix)}
}

// Start starts every agent that is not running, and calls [Cluster.AwaitReady].
func (c *Cluster) Start(ctx context.Context) error {
	for _, a := range c.Agents {
		if !a.Running() {
			if err := a.Start(); err != nil {
				return err
			}
		}
	}
	return c.AwaitReady(ctx)
}

// AwaitReady waits until every agent sees all agents alive, is ready, and has completed
// the initial sync of the given keyspaces.
func (c *Cluster) AwaitReady(ctx context.Context, keyspaces ...string) error {
	for _, a := range c.Agents {
		err := a.Await(ctx, Timeout, "all members", func(ctx context.Context) error {
			members, err := a.Members(ctx)
			if alive := len(members["alive"]); err == nil && alive < len(c.Agents) {
				err = fmt.Errorf("%d of %d are alive", alive, len(c.Agents))
			}
			return err
		})
		if err == nil {
			err = a.AwaitReady(ctx, keyspaces...)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// AccessToken creates an access token with all permissions at the first agent, which must
// be running. Other agents accept it once it has reached them. For an open cluster,
// AccessToken returns "".
func (c *Cluster) AccessToken(ctx context.Context, name string) (string, error) {
	if !c.Secured() {
		return "", nil
	}
	return c.Agents[0].Run(ctx, "token", name, "--read", "*", "--write", "*", "--admin", "*", "-o", "raw")
}

// Logs returns the end of every agent's log.
func (c *Cluster) Logs() string {
	var all strings.Builder
	for _, a := range c.Agents {
		fmt.Fprintf(&all, "--- log of %s\n%s", a.Name, a.Tail())
	}
	return all.String()
}

// Close kills the agents and removes the cluster's directory.
func (c *Cluster) Close() error {
	for _, a := range c.Agents {
		a.Kill()
	}
	return os.RemoveAll(c.Dir)
}
