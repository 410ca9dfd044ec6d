package node_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/node"
)

// Three servers are private hosts behind the agent a1. A public host and two hosts on a
// LAN behind NAT reach only a1. They enroll through it, and every node is a full member.
func TestThreeSites(t *testing.T) {
	t.Parallel()
	for name, secured := range map[string]bool{"open": false, "secured": true} {
		t.Run(name, func(t *testing.T) {
			if !secured {
				tier.RequireFull(t)
			}
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				all := cluster.Form(nodetest.Shape{Servers: 3, Agents: 1, Secured: secured})
				cluster.CreateStrong("locks", 3)
				join := all[3].Node.MeshAddr()
				if token, _, ok := strings.Cut(all[0].JoinAddr(false), "@"); ok {
					join = token + "@" + join
				}
				outside := []string{"pub", "lan1", "lan2"}
				for _, name := range outside {
					for _, server := range all[:3] {
						cluster.Net.Block(testnet.Route{From: name, To: server.Name()})
						cluster.Net.Block(testnet.Route{From: server.Name(), To: name})
					}
					for _, public := range []string{"a1", "pub"} {
						if name != "pub" {
							cluster.Net.Block(testnet.Route{From: public, To: name, Traffic: testnet.Requests | testnet.Packets})
						}
					}
				}
				for _, name := range outside {
					all = append(all, cluster.Start(node.Config{Name: name, Join: []string{join}}))
				}
				nodetest.AwaitReady(t, all...)

				for _, m := range all {
					mustPut(t, open(t, m, "hosts"), m.Name(), "up", &client.PutOptions{Ephemeral: true})
					if err := m.Node.Services().Register(t.Context(), client.Service{Name: "web", Port: 80}, nil); err != nil {
						t.Fatal(err)
					}
				}
				seesAll := func() error {
					for _, m := range all {
						found, err := m.Node.Services().Instances(t.Context(), &client.ServiceQuery{Service: "web"})
						passing := slices.DeleteFunc(slices.Clone(found.Instances), func(i client.ServiceInstance) bool { return i.Status != client.CheckPassing })
						if err != nil || len(passing) != len(all) {
							return fmt.Errorf("%s has %d passing instances: %w", m.Name(), len(passing), err)
						}
						for _, o := range must(m.Node.Members(t.Context())) {
							if got := value(open(t, m, "hosts"), o.Name); o.Status != client.MemberAlive || got != "up" {
								return fmt.Errorf("at %s, %s is %s and its key is %q", m.Name(), o.Name, o.Status, got)
							}
						}
					}
					return nil
				}
				nodetest.AwaitNil(t, seesAll)
				for range tier.Size(15, 300) {
					nodetest.Settle(2 * time.Second)
					if err := seesAll(); err != nil {
						t.Fatal(err)
					}
				}
				for _, m := range all {
					held, err := openStrong(t, m.Node, "locks").Lock(within(t, 5*time.Second), "job", nil)
					if err == nil {
						err = held.Unlock(t.Context())
					}
					if err != nil {
						t.Errorf("lock at %s: %v", m.Name(), err)
					}
					// The test network translates no addresses. Unless a LAN host uses the gateway itself,
					// its LAN therefore looks like a firewall, which is reported.
					aboutFirewall := func(warning string) bool {
						onLAN := strings.HasPrefix(m.Name(), "lan") || strings.HasPrefix(warning, "lan")
						return onLAN && strings.Contains(warning, "the address that it advertises")
					}
					if warnings := slices.DeleteFunc(statusOf(t, m).Warnings, aboutFirewall); len(warnings) > 0 {
						t.Errorf("%s warns: %q", m.Name(), warnings)
					}
				}
				usesGateway := func(name string) bool {
					m := listedMember(t, all[0], name)
					return m.Connection == client.ConnectionGateway && slices.Equal(m.Via, []string{"a1"})
				}
				for _, name := range outside {
					for _, server := range all[:3] { // either end of a blocked route may find the gateway first
						if !usesGateway(name) && !usesGateway(server.Name()) {
							t.Errorf("neither %s nor %s is listed with the gateway a1", name, server.Name())
						}
					}
				}
				if secured { // a node renews at startup if its certificate lacks its address, as after a forwarded enrollment
					pub := all[4]
					pub.Stop()
					restarted := time.Now()
					pub.Start()
					nodetest.Await(t, "a new certificate", func() bool { return node.VaultOf(pub.Node).Issued().After(restarted) })
				}
			})
		})
	}
}

// A secured dial through a distant gateway takes several seconds. The last server is behind
// such a gateway too, so Raft's own connections must get through.
func TestStrongWritesThroughDistantGateway(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		all := cluster.Form(nodetest.Shape{Servers: 2, Agents: 1, Secured: true})
		servers, gateway := all[:2], all[2]
		cluster.CreateStrong("locks", 1)
		delay := func(a, b string) {
			cluster.Net.SetDelay(testnet.Route{From: a, To: b}, 130*time.Millisecond)
			cluster.Net.SetDelay(testnet.Route{From: b, To: a}, 130*time.Millisecond)
		}
		start := func(name string, server bool) *nodetest.Machine {
			token, _, _ := strings.Cut(servers[0].JoinAddr(server), "@")
			delay(name, gateway.Name())
			for _, s := range servers {
				cluster.Net.Block(testnet.Route{From: name, To: s.Name()})
				cluster.Net.Block(testnet.Route{From: s.Name(), To: name})
			}
			m := cluster.Start(node.Config{Name: name, Join: []string{token + "@" + gateway.Node.MeshAddr()}})
			nodetest.Settle(time.Minute)
			return m
		}
		agent := start("far-agent", false)
		if _, err := openStrong(t, agent.Node, "locks").Put(within(t, 30*time.Second), "k", []byte("v"), nil); err != nil {
			t.Fatal(err)
		}
		agent.Stop()
		server := start("far-server", true)
		if err := servers[0].Node.SetVoters(within(t, time.Minute), "locks", 3); err != nil {
			t.Fatal(err)
		}
		nodetest.AwaitVoters(t, "locks", 3, servers[0], servers[1], server)
	})
}
