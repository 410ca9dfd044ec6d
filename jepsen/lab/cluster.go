//go:build linux

// Package lab runs a cluster of real meshkv processes on one machine. It is the
// equivalent of Jepsen's DB and node control layers.
//
// Each [Node] of a [Cluster] runs in its own network namespace, and all namespaces are
// plugged into one virtual switch that can be partitioned. Where namespaces are
// unavailable, a "plain" cluster runs on the loopback interface instead. Clients reach
// a node from inside its namespace, so network faults never separate a client from its
// node. No process or namespace outlives the run.
//
// One goroutine at a time may start, stop or reconfigure nodes. Any goroutine may call
// a node's API.
package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/freeport"

	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/jepsen/clocks"
	"github.com/meshkv/meshkv/jepsen/lossyfs"
	"github.com/meshkv/meshkv/jepsen/process"
)

const (
	apiPort     = 7951
	meshPort    = 7950
	callTimeout = 5 * time.Second
)

// clusters numbers the clusters of this process, so that concurrent ones have distinct namespaces.
var clusters atomic.Int64

// Options configure a cluster.
type Options struct {
	Kind  string // prefix of the namespace names, which keeps different tests apart
	Nodes int
	// Servers is the number of nodes, counted from the first, that may hold strong
	// keyspaces. The first three bootstrap the cluster.
	Servers int
	Binary  string // path of the meshkv binary
	Dir     string // directory for the nodes' data and logs
	Plain   bool   // run on the loopback interface, without namespaces or network faults
	Args    []string
	// Etcd names the keyspace served to etcd clients (see Node.Etcd). Empty disables
	// the etcd endpoint, which a plain cluster does not support.
	Etcd    string
	Secured bool // nodes use certificates, and clients an access token
	// Clocks allows skewing each node's wall clock. Binary must be built by package
	// clocks.
	Clocks bool
	// Lossy is the path of the lossyfs binary, which simulates disks that can lose
	// power. If it is empty, data is stored in ordinary directories.
	Lossy string
	Env   []string // additional environment variables for every node
}

// A Cluster is a set of nodes and the switch that connects them.
type Cluster struct {
	Switch     netlab.Switch // zero if the cluster is plain
	Nodes      []*Node
	guests     []*Node // nodes outside Nodes, created by Namesake, NewForeignNode and NewJoiner
	guestCount int     // number of guests created so far
	options    Options

	creds   *credentials // client credentials; nil unless the cluster is secured
	ca      agents.CA    // of a secured cluster, with its current join token
	rekeyed int          // number of calls to Rekey
	renewed int          // number of CA rotations
}

// Probe returns an error that wraps netlab.ErrUnsupported if this machine or user
// cannot run nodes in network namespaces.
func Probe() error {
	if err := netlab.Probe(nil); err != nil {
		return err
	}
	if _, err := exec.LookPath("nft"); err != nil {
		return fmt.Errorf("%w: nft is not installed (package nftables)", netlab.ErrUnsupported)
	}
	return nil
}

// New creates the network and the nodes, but does not start them. If the returned
// cluster is not nil, the caller must close it, even after an error.
func New(o Options) (*Cluster, error) {
	prefix := fmt.Sprintf("%s%d-", process.NamePrefix(o.Kind), clusters.Add(1))
	c := &Cluster{options: o}
	if o.Secured {
		c.creds = &credentials{}
		var err error
		if c.ca, err = agents.NewCA(context.Background(), o.Binary, filepath.Join(o.Dir, "ca")); err != nil {
			return c, err
		}
	}
	if !o.Plain {
		if err := process.RemoveLeftovers(o.Kind); err != nil {
			return c, err
		}
		c.Switch = netlab.Switch{Namespace: netlab.Namespace{Name: prefix + "switch"}}
		if err := c.Switch.Create(); err != nil {
			return c, err
		}
	}
	for i := range o.Nodes {
		n := newNode(fmt.Sprintf("n%d", i+1), filepath.Join(o.Dir, fmt.Sprintf("n%d", i+1)))
		n.creds = c.creds
		c.Nodes = append(c.Nodes, n)
		if err := os.MkdirAll(n.home, 0o755); err != nil {
			return c, err
		}
		if o.Lossy != "" {
			var err error
			if n.Disk, err = lossyfs.Start(o.Lossy, filepath.Join(n.home, "disk"), n.Data()); err != nil {
				return c, err
			}
		}
		if o.Clocks {
			var err error
			if n.Clock, err = clocks.New(filepath.Join(n.home, "clock")); err != nil {
				return c, err
			}
		}
		if err := c.assignAddress(n, i, prefix); err != nil {
			return c, err
		}
	}
	for i, n := range c.Nodes {
		n.args = c.arguments(i)
	}
	return c, nil
}

// Plain reports whether the nodes run on the loopback interface, where they cannot be
// partitioned.
func (c *Cluster) Plain() bool { return c.options.Plain }

// Strong reports whether the cluster has servers, which can hold strong keyspaces.
func (c *Cluster) Strong() bool { return c.options.Servers > 0 }

// assignAddress gives the i-th node its addresses and, unless the cluster is plain, its
// namespace.
func (c *Cluster) assignAddress(n *Node, i int, prefix string) error {
	if !c.options.Plain {
		n.addr = netip.AddrFrom4([4]byte{10, 251, 0, byte(i + 1)})
		n.Mesh, n.API = fmt.Sprintf("%s:%d", n.addr, meshPort), fmt.Sprintf("127.0.0.1:%d", apiPort)
		n.Namespace = netlab.Namespace{Name: prefix + n.Name}
		return c.connect(n)
	}
	addrs, err := freeport.Addrs(2)
	if err != nil {
		return err
	}
	n.Mesh, n.API = addrs[0], addrs[1]
	return nil
}

// connect creates a node's namespace and plugs it into the switch.
func (c *Cluster) connect(n *Node) error {
	if err := n.Namespace.Create(); err != nil {
		return err
	}
	mac := append([]byte{2, 0}, n.addr.AsSlice()...) // stable across Replace, because peers cache it
	return c.Switch.Plug(netlab.Port{Name: n.Name, Inside: n.Namespace, Link: "eth0", Addr: netip.PrefixFrom(n.addr, 24), MAC: mac})
}

// Replace moves a stopped node to a new machine with the same address. This discards
// the data still queued in the old machine's sockets, which the kernel could otherwise
// deliver long after the process has exited.
func (c *Cluster) Replace(n *Node) error {
	if c.options.Plain {
		return nil // the loopback interface neither drops nor delays packets
	}
	if err := errors.Join(netlab.Unplug(c.Switch.Namespace, n.Name), n.Namespace.Delete()); err != nil {
		return err
	}
	return c.connect(n)
}

// StartAll starts every node and waits until each one sees all members as alive. The
// timeout grows with the cluster, because 80 nodes start slowly on two cores.
func (c *Cluster) StartAll(ctx context.Context) error {
	for _, n := range c.Nodes {
		if err := c.Start(n); err != nil {
			return err
		}
	}
	if c.options.Secured {
		if err := c.createAccessToken(ctx); err != nil {
			return err
		}
	}
	return c.AwaitMembers(ctx, 30*time.Second+time.Duration(len(c.Nodes))*time.Second)
}

// AwaitMembers waits until every node sees all members as alive.
func (c *Cluster) AwaitMembers(ctx context.Context, timeout time.Duration) error {
	return c.Await(ctx, c.Nodes, timeout, "see all members", func(n *Node) (bool, error) {
		alive, err := n.Alive(ctx)
		return alive == len(c.Nodes), err
	})
}

// Await polls each node in turn until cond returns true for it. It fails if a node
// exits, or with cond's last error when the timeout expires. The argument what
// completes the message "wait for n1 to ...".
func (c *Cluster) Await(ctx context.Context, nodes []*Node, timeout time.Duration, what string, cond func(*Node) (bool, error)) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	deadline := time.Now().Add(timeout)
	for _, n := range nodes {
		err := agents.Await(ctx, time.Until(deadline), n.Name+" to "+what, func(context.Context) error {
			ok, err := cond(n)
			if ok && err == nil {
				return nil
			}
			if why, exited := n.exited(); exited {
				cancel(fmt.Errorf("%s exited: %v\n%s", n.Name, why, agents.Tail(n.Log())))
			}
			return cmp.Or(err, errors.New("the condition is false"))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Converge waits until all nodes report the same content digest and the same clock for
// a keyspace. It returns how long after since the digests, and then the clocks, first
// matched.
func (c *Cluster) Converge(ctx context.Context, nodes []*Node, keyspace string, since time.Time, timeout time.Duration) (contents, clocks time.Duration, err error) {
	err = agents.Await(ctx, time.Until(since.Add(timeout)), "convergence", func(ctx context.Context) error {
		digests := make([]Digest, len(nodes))
		errs := make([]error, len(nodes))
		var wg sync.WaitGroup
		for i, n := range nodes {
			wg.Go(func() { digests[i], errs[i] = n.Digest(ctx, keyspace) })
		}
		wg.Wait()
		if err := errors.Join(errs...); err != nil {
			return err
		}
		if slices.ContainsFunc(digests, func(d Digest) bool { return d.Digest != digests[0].Digest }) {
			return fmt.Errorf("the digests differ: %v", digests)
		}
		contents = cmp.Or(contents, time.Since(since))
		if slices.ContainsFunc(digests, func(d Digest) bool { return d.Clock != digests[0].Clock }) {
			return fmt.Errorf("the clocks differ: %v", digests)
		}
		return nil
	})
	clocks = time.Since(since)
	return cmp.Or(contents, clocks), clocks, err
}

// Close stops the nodes and removes the network.
func (c *Cluster) Close() error {
	var guests error
	for len(c.guests) > 0 {
		guests = errors.Join(guests, c.RemoveGuest(c.guests[0]))
	}
	errs := make([]error, len(c.Nodes))
	var wg sync.WaitGroup
	for i, n := range c.Nodes {
		wg.Go(func() { errs[i] = n.close() })
	}
	wg.Wait()
	if !c.options.Plain {
		for _, n := range c.Nodes {
			errs = append(errs, n.Namespace.Delete())
		}
		errs = append(errs, c.Switch.Delete())
	}
	return errors.Join(append(errs, guests)...)
}

// Others returns all nodes except the given ones.
func (c *Cluster) Others(except ...*Node) (others []*Node) {
	for _, n := range c.Nodes {
		if !slices.Contains(except, n) {
			others = append(others, n)
		}
	}
	return others
}

// Names returns the names of nodes, which are also the names of their switch ports.
func Names(nodes []*Node) (names []string) {
	for _, n := range nodes {
		names = append(names, n.Name)
	}
	return names
}
