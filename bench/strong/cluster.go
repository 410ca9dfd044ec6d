package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/meshkv/meshkv/bench/peer/voter"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// members is the number of servers of every cluster.
const members = 3

// A cluster holds the running servers of one system. Systems other than meshkv use only
// the addresses, the directory and the daemon of each agent; see startVoter.
type cluster struct {
	*agents.Cluster
	specs  []voter.Spec // of Agents
	store  store
	filled bool // fillKeys has completed
}

// newCluster starts the servers in a new directory, with the extra flags in more, and
// waits until each serves writes.
func newCluster(ctx context.Context, s *system, bin, parent string, more []string) (*cluster, error) {
	launcher, err := agents.New(ctx, agents.Options{Binary: bin, Agents: members, Servers: members, Secured: s.secured, Flags: more, Parent: parent})
	if err != nil {
		return nil, err
	}
	c := &cluster{Cluster: launcher}
	var peers []voter.Peer
	for _, a := range c.Agents {
		peers = append(peers, voter.Peer{Name: a.Name, Addr: a.Mesh})
	}
	for _, a := range c.Agents {
		c.specs = append(c.specs, voter.Spec{Name: a.Name, Dir: a.Data, Client: a.API, Peer: a.Mesh, Cluster: peers})
	}
	if err := c.start(ctx, s); err != nil {
		defer c.stop()
		return nil, fmt.Errorf("start %s: %w\n%s", s.name, err, c.Logs())
	}
	return c, nil
}

func (c *cluster) start(ctx context.Context, s *system) (err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for i, a := range c.Agents {
		if err := s.start(a, c.specs[i]); err != nil {
			return err
		}
	}
	for i, a := range c.Agents {
		err := a.Await(ctx, agents.Timeout, "its client port", func(context.Context) error {
			conn, err := net.Dial("tcp", c.specs[i].Client)
			if err != nil {
				return err
			}
			return conn.Close()
		})
		if err != nil {
			return err
		}
	}
	if c.store, err = s.connect(ctx, c); err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	if err := c.store.create(ctx, []string{mainSpace}); err != nil {
		return fmt.Errorf("create: %w", err)
	}
	for i := range members {
		if err := c.ready(ctx, target{i, mainSpace}); err != nil {
			return err
		}
	}
	return wait.Sleep(ctx, time.Second) // let startup activity finish
}

// ready waits until a write and a following read succeed at the given target.
func (c *cluster) ready(ctx context.Context, at target) error {
	return c.Agents[at.member].Await(ctx, time.Minute, "a write to "+at.space, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if err := c.store.put(ctx, at, "ready", []byte("x")); err != nil {
			return err
		}
		_, err := c.store.get(ctx, at, "ready")
		return err
	})
}

// stop kills all processes and removes their files.
func (c *cluster) stop() {
	if c.store != nil {
		c.store.close()
	}
	if err := c.Close(); err != nil {
		fmt.Fprintln(os.Stderr, "strong:", err)
	}
}
