package node_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// Dead members stay listed, and are reaped on time, although no survivor lives as
// long as ReapAfter. One of them also loses its disk each time.
func TestDeadMembersAreReapedAcrossRestarts(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		const reapAfter = 100 * time.Second
		// A restart loses the failures that were not published yet. Detecting a failure takes
		// up to 15 s, and the record is published every ReapAfter/4.
		const maxDelay = 15*time.Second + reapAfter/4
		all := c.Form(nodetest.Shape{Agents: 5, Configure: func(cfg *node.Config) { cfg.ReapAfter = reapAfter }})
		a1, a2 := all[0], all[1]
		a1.Config.Join = []string{a2.JoinAddr(false)}
		quorumWrite := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			ks, err := a1.Node.Keyspace(ctx, "jobs")
			if err == nil {
				_, err = ks.Put(ctx, "key", nil, &client.PutOptions{Acks: client.AcksQuorum})
			}
			return err
		}
		if err := quorumWrite(); err != nil {
			t.Fatal(err)
		}
		for _, m := range all[2:] {
			m.Stop()
		}
		died := time.Now()
		for range 2 {
			nodetest.Settle(20 * time.Second)
			for _, m := range all[:2] {
				m.Stop()
			}
			a1.Start()
			a2.Start()
			nodetest.Settle(10 * time.Second)
			a2.Stop()
			a2.Disk.Wipe()
			a2.Start()
		}
		nodetest.Settle(15 * time.Second)
		for _, at := range all[:2] {
			if m := listedMember(t, at, "a3"); m.Status != client.MemberFailed {
				t.Errorf("%s lists a3 as %+v, want it failed", at.Name(), m)
			}
		}
		if quorumWrite() == nil {
			t.Errorf("two of five members are a quorum after %v", time.Since(died))
		}
		if err := a1.Node.ForceLeave(t.Context(), "a5"); err != nil {
			t.Error(err)
		}
		nodetest.AwaitNil(t, func() error {
			if m := listedMember(t, a2, "a3"); m.Name != "" {
				return fmt.Errorf("a3 is still %s", m.Status)
			}
			return quorumWrite()
		})
		if took := time.Since(died); took < reapAfter || took > reapAfter+maxDelay {
			t.Errorf("reaped after %v, want about %v", took, reapAfter)
		}
	})
}

// A new node knows a member that was cut off during the join only from the member directory, and
// that member does not know the new node at all. They find each other although their seed is gone.
func TestNewNodeReachesMemberFromDirectory(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Agents: 2})
		seed, member := all[0], all[1]
		c.Net.Isolate(member.Name())
		nodetest.Settle(time.Minute)
		joiner := c.Start(node.Config{Name: "joiner", Join: []string{seed.JoinAddr(false)}})
		nodetest.AwaitReady(t, seed, joiner)
		seed.Crash()
		c.Net.Heal()
		requireReplication(t, member, joiner)
	})
}

// A seed can deliver its data, and lose power before its member list has arrived.
func TestSeedFailsBeforeSendingItsMemberList(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Agents: 2})
		seed, member := all[0], all[1]
		joiner := c.NewMachine(node.Config{Name: "joiner", Join: []string{seed.JoinAddr(false)}})
		network := &oneDialNetwork{Host: joiner.Host}
		joiner.Config.Network = network
		c.Net.Cut(seed.Name(), joiner.Name())
		joiner.Start()
		nodetest.Settle(100 * time.Millisecond)
		c.Net.Isolate(seed.Name())
		network.repaired.Store(true)
		requireReplication(t, member, joiner)
	})
}

// A oneDialNetwork fails every dial but the first, until it is repaired.
type oneDialNetwork struct {
	*testnet.Host
	dialed, repaired atomic.Bool
}

func (n *oneDialNetwork) DialTCP(ctx context.Context, addr string) (net.Conn, error) {
	if n.dialed.Swap(true) && !n.repaired.Load() {
		return nil, os.ErrDeadlineExceeded
	}
	return n.Host.DialTCP(ctx, addr)
}

// requireReplication checks that a write at from is readable at to after half a minute.
func requireReplication(t *testing.T, from, to *nodetest.Machine) {
	t.Helper()
	ks, err := from.Node.Keyspace(t.Context(), "config")
	if err == nil {
		_, err = ks.Put(t.Context(), "color", []byte("green"), nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	nodetest.Settle(30 * time.Second)
	ks, err = to.Node.Keyspace(t.Context(), "config")
	if err == nil {
		_, err = ks.Get(t.Context(), "color", nil)
	}
	if err != nil {
		t.Errorf("read the write of %s at %s: %v", from.Name(), to.Name(), err)
	}
}
