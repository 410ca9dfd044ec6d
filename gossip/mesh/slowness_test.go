package mesh

import (
	"context"
	"io"
	"net"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/gossip/overlay"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/trust"
)

// edit returns a function that gives a node a certificate if secured is true.
func (c *securedCluster) edit(secured bool) func(*Config) {
	return func(cfg *Config) {
		if secured {
			cfg.Security = c.vault(trust.Member, cfg.Name)
		}
	}
}

// hasRelays reports whether the node has published relays or gateways.
func (n *node) hasRelays() bool {
	self, _ := n.Member(n.self.name)
	return len(self.relays) > 0
}

// A lateDialer is a host whose process needs CPU time to notice that a connection has opened.
// As in package net, the dial fails if its context has ended by then.
type lateDialer struct{ *testnet.Host }

func (h lateDialer) DialTCP(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := h.Host.DialTCP(ctx, addr)
	time.Sleep(10 * time.Millisecond) // the rest of the process's time slice
	h.AwaitCPU()
	if err == nil && ctx.Err() != nil {
		conn.Close()
		return nil, ctx.Err()
	}
	return conn, err
}

// However slow the nodes of a flat network are, none chooses a relay or a gateway.
func TestSlownessIsNotEvidenceOfNAT(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name           string
		secured        bool
		nodes, starved int
	}{
		{"all starved", false, 8, 8},
		{"all starved, secured", true, 8, 8},
		{"some starved, secured", true, 8, 3},
		{"large cluster", false, 20, 20},
		{"large cluster, some starved, secured", true, 20, 5},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if tc.secured && tc.nodes > 8 {
				tier.RequireFull(t)
			}
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newSecuredCluster(t)
				for i := range tc.nodes {
					host := c.net.Host(nameOf(i))
					host.Masquerade(netip.MustParseAddr("10.9.9.9")) // as when agents at 127.0.0.x dial from 127.0.0.1
					if i >= tc.nodes-tc.starved {
						defer host.Starve(1200 * time.Millisecond).End()
					}
				}
				nodes := c.form(tc.nodes, func(cfg *Config) {
					c.edit(tc.secured)(cfg)
					cfg.Network = lateDialer{c.net.Host(cfg.Name)}
				})
				for second := range 90 {
					time.Sleep(time.Second)
					if i := slices.IndexFunc(nodes, (*node).hasRelays); i >= 0 {
						t.Fatalf("after %d s, %s has chosen relays", second+1, nameOf(i))
					}
				}
				if !slices.ContainsFunc(nodes, func(n *node) bool { return n.Stats().Links > 0 }) {
					t.Error("no link was opened")
				}
			})
		})
	}
}

// A node that cannot be dialed finds that out, even if the cluster is permanently slow, or if
// something else accepts the connections to its address.
func TestUndialableNodeFindsRelays(t *testing.T) {
	t.Parallel()
	proxy := func(serve func(net.Conn)) func(*securedCluster) {
		return func(c *securedCluster) {
			l := must(c.net.Host("proxy").ListenTCP(":7950"))
			c.t.Cleanup(func() { l.Close() })
			go func() {
				for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
					go func() {
						defer conn.Close()
						serve(conn)
					}()
				}
			}()
		}
	}
	for name, prepare := range map[string]func(*securedCluster){
		"a proxy closes": proxy(func(net.Conn) {}),
		"a proxy hangs":  proxy(func(conn net.Conn) { io.Copy(io.Discard, conn) }),
		"all are starved": func(c *securedCluster) {
			c.net.Isolate("proxy")
			for _, name := range []string{"a", "b", "h"} {
				c.net.Host(name).Starve(400 * time.Millisecond)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newSecuredCluster(t)
				advertise := c.net.Host("proxy").Addr(meshPort)
				prepare(c)
				a, _ := c.startPair(c.edit(true))
				h := c.run(trust.Member, "h", 13, func(cfg *Config) { cfg.Advertise = advertise }, a.Addr())
				t.Log("relays after", h.until("relays", 2*waitTimeout, h.hasRelays))
			})
		})
	}
}

// In a large cluster, a starved node is spared the flooded updates about other members.
func TestStarvedNeighborIsNotFlooded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		nodes := c.formSettled(overlay.MaxComplete + 3)
		defer c.net.Host(nameOf(5)).Starve(time.Second).End()
		time.Sleep(waitTimeout)
		sentTo := func(i int) (bytes int64) {
			for _, n := range nodes {
				n.update(func() {
					if l := n.links[nameOf(i)]; l != nil {
						bytes += l.SentBytes()
					}
				})
			}
			return bytes
		}
		starved, healthy := -sentTo(5), -sentTo(15)
		for i := range uint32(27) { // long enough to outlast a dip of the RTT; see below
			accuse(nameOf(6+int(i%9)), 1<<31+i, nodes[0], nodes[1])
			time.Sleep(time.Second)
		}
		starved, healthy = starved+sentTo(5), healthy+sentTo(15)
		t.Logf("the starved node received %d bytes on its links, and a healthy one %d", starved, healthy)
		// Each neighbor decides by its own smoothed RTT, which dips if pings happen to arrive in the
		// starved node's time slices. Without the rule, both nodes receive about the same.
		if starved > healthy*2/3 {
			t.Error("want at most two thirds")
		}
		if count := failures(nodes); count > 0 {
			t.Errorf("%d reports that a live node has failed", count)
		}
	})
}
