//go:build linux

// Package lab runs real nodes of meshkv, the shipped program, on one machine: each in a network namespace of its own, on
// one switch that can be cut, or all on the loopback where there are no namespaces. Nothing of it outlives the run.
package lab

import (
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

	"github.com/meshkv/meshkv/internal/freeport"

	"github.com/meshkv/meshkv/examples/overlay/netlab"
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

// Options describe a cluster.
type Options struct {
	Kind    string // how the names of its namespaces begin; runs of other kinds may be made beside it
	Nodes   int
	Servers int    // the first so many may hold strong keyspaces, and the first three of them begin the cluster
	Binary  string // meshkv
	Dir     string // for data and logs
	Plain   bool   // without namespaces: nodes on the loopback, that cannot be parted
	Args    []string
	Etcd    string   // the keyspace that clients of etcd use, see Node.Etcd; empty: none, and so it is on the loopback
	Secured bool     // nodes have certificates, and clients an access token
	Clocks  bool     // the wall clock of each node can be wrong: Binary is made by package clocks
	Lossy   string   // program of package lossyfs, for data on disks that can lose power; empty: in plain directories
	Env     []string // of the nodes, beside that of this process
}

// A Cluster is nodes and the switch between them.
type Cluster struct {
	Switch  netlab.Switch // has no name if the cluster is plain
	Nodes   []*Node
	guests  []*Node // see Namesake and Stranger
	invited int     // all guests that there were
	options Options
	starter *process.Starter

	access    *access // nil: the cluster is open
	joinToken string  // of a secured one
	rekeyed   int     // times that Rekey was called
	renewed   int     // how often its authority was replaced
}

// Probe reports why this machine or user cannot run nodes in namespaces: an error that is netlab.ErrUnsupported.
func Probe() error {
	if err := netlab.Probe(nil); err != nil {
		return err
	}
	if _, err := exec.LookPath("nft"); err != nil {
		return fmt.Errorf("%w: nft is not installed (package nftables)", netlab.ErrUnsupported)
	}
	return nil
}

// New makes the network and the nodes, and starts none. The caller closes the cluster, unless it is nil, even after an
// error.
func New(o Options) (*Cluster, error) {
	prefix := fmt.Sprintf("%s%d-", process.NamePrefix(o.Kind), clusters.Add(1))
	c := &Cluster{options: o, starter: process.NewStarter()}
	if o.Secured {
		c.access = &access{}
		if err := c.secure(); err != nil {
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
		n.access = c.access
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
		if err := c.place(n, i, prefix); err != nil {
			return c, err
		}
	}
	for i, n := range c.Nodes {
		n.args = c.arguments(i)
	}
	return c, nil
}

// Plain reports whether the nodes are on the loopback, and cannot be parted.
func (c *Cluster) Plain() bool { return c.options.Plain }

// Strong reports whether nodes may hold strong keyspaces.
func (c *Cluster) Strong() bool { return c.options.Servers > 0 }

// place gives a node its addresses, and its namespace if it has one.
func (c *Cluster) place(n *Node, i int, prefix string) error {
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

// connect makes the namespace of a node, and its link to the switch.
func (c *Cluster) connect(n *Node) error {
	if err := n.Namespace.Create(); err != nil {
		return err
	}
	mac := append([]byte{2, 0}, n.addr.AsSlice()...) // the same after Replace: others remember it
	return c.Switch.Plug(netlab.Port{Name: n.Name, Inside: n.Namespace, Link: "eth0", Addr: netip.PrefixFrom(n.addr, 24), MAC: mac})
}

// Replace gives a node that has ended another machine with the same address. What the kernel of the old one still had to
// send, which may be long after the process has ended, is lost.
func (c *Cluster) Replace(n *Node) error {
	if c.options.Plain {
		return nil // the loopback loses nothing, and holds nothing back
	}
	if err := errors.Join(netlab.Unplug(c.Switch.Namespace, n.Name), n.Namespace.Delete()); err != nil {
		return err
	}
	return c.connect(n)
}

// StartAll starts every node and waits until all serve and see each other: 80 of them take a while on two processors.
func (c *Cluster) StartAll(ctx context.Context) error {
	for _, n := range c.Nodes {
		if err := c.Start(n); err != nil {
			return err
		}
	}
	if c.options.Secured {
		if err := c.admit(ctx); err != nil {
			return err
		}
	}
	return c.Await(ctx, c.Nodes, 30*time.Second+time.Duration(len(c.Nodes))*time.Second, "see each other", func(n *Node) (bool, error) {
		alive, err := n.Alive(ctx)
		return alive == len(c.Nodes), err
	})
}

// Await polls each of nodes until is says so of it, or fails with the last reason.
func (c *Cluster) Await(ctx context.Context, nodes []*Node, within time.Duration, what string, is func(*Node) (bool, error)) error {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for _, n := range nodes {
		for {
			good, err := is(n)
			if good && err == nil {
				break
			}
			if why, ended := n.ended(); ended {
				return fmt.Errorf("%s ended: %v\n%s", n.Name, why, process.Tail(n.Log()))
			}
			select {
			case <-ctx.Done():
				return fmt.Errorf("%s does not %s after %v (last error: %v)", n.Name, what, within, err)
			case <-tick.C:
			}
		}
	}
	return nil
}

// Converge waits until the nodes have the same digest of a keyspace, and the same clock, and
// returns how long after since each was first seen.
func (c *Cluster) Converge(ctx context.Context, nodes []*Node, keyspace string, since time.Time, within time.Duration) (contents, clocks time.Duration, err error) {
	ctx, cancel := context.WithDeadline(ctx, since.Add(within))
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	var last []Digest
	for {
		digests := make([]Digest, len(nodes))
		errs := make([]error, len(nodes))
		var wg sync.WaitGroup
		for i, n := range nodes {
			wg.Go(func() { digests[i], errs[i] = n.Digest(ctx, keyspace) })
		}
		wg.Wait()
		sameContents, sameClocks := errors.Join(errs...) == nil, true
		if sameContents {
			last = digests
		}
		for _, d := range digests {
			sameContents = sameContents && d.Digest == digests[0].Digest
			sameClocks = sameClocks && d.Clock == digests[0].Clock
		}
		if sameContents && contents == 0 {
			contents = time.Since(since)
		}
		if sameContents && sameClocks {
			return contents, time.Since(since), nil
		}
		select {
		case <-ctx.Done():
			if contents == 0 {
				contents = time.Since(since)
			}
			return contents, time.Since(since), fmt.Errorf("after %v digests or clocks still differ: %v", within, last)
		case <-tick.C:
		}
	}
}

// Close ends the nodes and removes the network.
func (c *Cluster) Close() error {
	var guests error
	for len(c.guests) > 0 {
		guests = errors.Join(guests, c.Dismiss(c.guests[0]))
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
	c.starter.Close()
	return errors.Join(append(errs, guests)...)
}

// Others are the nodes but the given ones.
func (c *Cluster) Others(than ...*Node) (others []*Node) {
	for _, n := range c.Nodes {
		if !slices.Contains(than, n) {
			others = append(others, n)
		}
	}
	return others
}

// Names are those of nodes, which the ports of the switch have as well.
func Names(nodes []*Node) (names []string) {
	for _, n := range nodes {
		names = append(names, n.Name)
	}
	return names
}

// StartBeside starts another program in a node's namespace. It is killed when the cluster is closed, if not before.
func (c *Cluster) StartBeside(n *Node, cmd *exec.Cmd) error {
	return c.starter.Start(cmd, n.Namespace)
}
