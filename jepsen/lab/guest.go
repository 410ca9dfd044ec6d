//go:build linux

package lab

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// A guest is a node that a nemesis or test starts in addition to Cluster.Nodes. The
// last byte of a guest's address starts at firstGuest, above those of all regular
// nodes, and wraps around after maxGuests.
const (
	firstGuest = 210
	maxGuests  = 40
	// guestPort is the API port of a guest that shares a node's machine. It differs
	// from apiPort so that the node's clients do not connect to the guest.
	guestPort = 7952
)

// Namesake creates a guest with the same name and settings as n, but with its own
// machine, address and empty data directory. The guest is not started and is not added
// to Nodes. It exists until RemoveGuest or Close.
func (c *Cluster) Namesake(n *Node) (*Node, error) {
	g, err := c.newGuest(nil, slices.Concat(n.args, n.Args))
	if err == nil {
		g.creds = n.creds
	}
	return g, err
}

// NewForeignNode creates a guest that belongs to a different, unsecured cluster with
// the same --cluster name. The guest joins seed, or creates that cluster if seed is
// nil. If at is not nil, the guest takes over the machine and address of that node,
// which must be stopped.
func (c *Cluster) NewForeignNode(name string, seed, at *Node) (*Node, error) {
	args := []string{"agent", "--name", name, "--insecure"}
	if seed != nil {
		args = append(args, "--join", seed.Mesh)
	}
	return c.newGuest(at, append(args, c.options.Args...))
}

// NewJoiner creates a guest that joins this cluster, which must be unsecured, as a new
// member. Its only seed is the given node.
func (c *Cluster) NewJoiner(name string, seed *Node) (*Node, error) {
	return c.NewForeignNode(name, seed, nil)
}

// newGuest creates a guest on a new machine, or on host's machine if host is not nil.
func (c *Cluster) newGuest(host *Node, args []string) (*Node, error) {
	number := firstGuest + c.guestCount%maxGuests
	c.guestCount++
	name := fmt.Sprintf("guest%d", c.guestCount)
	g := newNode(name, filepath.Join(c.options.Dir, name))
	if err := os.MkdirAll(g.Data(), 0o700); err != nil {
		return nil, err
	}
	c.guests = append(c.guests, g)
	if host != nil && !c.options.Plain {
		g.Namespace, g.API = host.Namespace, fmt.Sprintf("127.0.0.1:%d", guestPort)
	} else if err := c.assignAddress(g, number-1, strings.TrimSuffix(c.Switch.Namespace.Name, "switch")); err != nil {
		return nil, errors.Join(err, c.RemoveGuest(g))
	}
	if host != nil {
		g.Mesh = host.Mesh
	}
	g.args = slices.Concat(args, []string{"--data-dir", g.Data(), "--bind", g.Mesh, "--http", g.API})
	return g, nil
}

// RemoveGuest kills a guest and removes its namespace. Its directory is kept.
func (c *Cluster) RemoveGuest(g *Node) error {
	c.guests = slices.DeleteFunc(c.guests, func(other *Node) bool { return other == g })
	if l := g.current(); l != nil {
		l.Kill()
		g.reap(l)
	}
	if c.options.Plain || slices.ContainsFunc(c.Nodes, func(n *Node) bool { return n.Namespace == g.Namespace }) {
		return nil
	}
	return g.Namespace.Delete()
}

// LogContains reports whether the node has logged text, in its current or any earlier
// process.
func (n *Node) LogContains(text string) bool {
	log, err := os.ReadFile(n.Log())
	return err == nil && strings.Contains(string(log), text)
}
