package node_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

const sharedKeys = 60

func joinWorkers(t *testing.T, n *node.Node) *client.Membership {
	m := client.NewMembership(n, &client.MembershipOptions{Group: "workers"})
	t.Cleanup(func() { m.Close() })
	return m
}

// ownedKeys returns how many of sharedKeys keys the memberships own in total.
func ownedKeys(memberships ...*client.Membership) (count int) {
	for _, m := range memberships {
		for key := range sharedKeys {
			if m.Owns(fmt.Sprint(key)) {
				count++
			}
		}
	}
	return count
}

func TestDrainingReplicaHandsOverItsKeys(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		peers := c.Form(nodetest.Shape{Agents: 2})
		a, b := joinWorkers(t, peers[0].Node), joinWorkers(t, peers[1].Node)
		cfg := c.NewMachine(node.Config{Name: "c", Join: []string{peers[0].JoinAddr(false)}}).Config
		ctx, terminate := context.WithCancel(t.Context())
		defer terminate()
		err := node.Run(ctx, cfg, func(_ context.Context, n *node.Node) error {
			own, plain := joinWorkers(t, n), client.NewMembership(n, nil)
			defer plain.Close()
			nodetest.Await(t, "c has a share", func() bool { return ownedKeys(own) > 0 && ownedKeys(a, b, own) == sharedKeys })

			terminate()
			nodetest.Settle(time.Second)
			if ownedKeys(own) != 0 || ownedKeys(a, b) != sharedKeys || len(own.Live()) != 2 {
				t.Errorf("c owns %d keys and lists %d members, and the others own %d keys", ownedKeys(own), len(own.Live()), ownedKeys(a, b))
			}
			// Programs for version 0.5 may keep working until their function returns.
			if ownedKeys(plain) == 0 || len(n.NotReady()) > 0 {
				t.Errorf("without a group, c owns %d keys, and is not ready because of %q", ownedKeys(plain), n.NotReady())
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	})
}

// A replicaPair is a voter and a spare, whose seeds the test controls.
type replicaPair struct {
	voter, spare *nodetest.Machine
	seeds        atomic.Pointer[[]string] // nil if the registry does not answer
}

func startPair(t *testing.T, c *nodetest.Cluster, selfHeal bool) *replicaPair {
	p, d := new(replicaPair), newDeployment(t, c)
	p.voter, p.spare = d.add("a"), d.add("b")
	for _, m := range []*nodetest.Machine{p.voter, p.spare} {
		m.Config.BootstrapExpect, m.Config.SelfHeal, m.Config.Join = 1, selfHeal, nil
		m.Config.Seeds = func(context.Context) ([]string, error) {
			if seeds := p.seeds.Load(); seeds != nil {
				return *seeds, nil
			}
			return nil, errors.New("no answer")
		}
	}
	p.list(p.voter)
	p.voter.Start()
	nodetest.AwaitReady(t, p.voter)
	p.list(p.voter, p.spare)
	p.spare.Start()
	nodetest.AwaitReady(t, p.voter, p.spare)
	return p
}

func (p *replicaPair) list(machines ...*nodetest.Machine) {
	var seeds []string
	for _, m := range machines {
		seeds = append(seeds, m.Config.Bind)
	}
	p.seeds.Store(&seeds)
}

func TestLastReplicaTakesPart(t *testing.T) {
	t.Parallel()
	for _, lag := range []time.Duration{0, 20 * time.Second, 50 * time.Second} {
		t.Run(fmt.Sprint("seeds lag by ", lag), func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				p := startPair(t, c, true)
				members := joinWorkers(t, p.voter.Node)
				nodetest.Settle(5 * time.Second)
				p.spare.Crash()
				nodetest.Settle(lag)
				p.list(p.voter)
				if lag > 30*time.Second {
					requireWaiting(t, "cut off", p.voter)
					nodetest.Settle(5 * time.Second)
				}
				for range 60 {
					if reasons := p.voter.Node.NotReady(); len(reasons) > 0 {
						t.Fatalf("not ready: %q", reasons)
					}
					nodetest.Settle(time.Second)
				}
				if got := ownedKeys(members); got != sharedKeys {
					t.Errorf("it owns %d of %d keys", got, sharedKeys)
				}

				// The evidence lapses when the seeds list a replica that does not answer.
				p.list(p.voter, p.spare)
				nodetest.Settle(40 * time.Second)
				requireWaiting(t, "cut off", p.voter)
			})
		})
	}
}

func TestCutOffReplicaIsNotTheLast(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		selfHeal bool
		seeds    func(*replicaPair)
	}{
		"the seeds list the peer":      {true, func(*replicaPair) {}},
		"the seeds list only the peer": {true, func(p *replicaPair) { p.list(p.spare) }},
		"the seeds list nothing":       {true, func(p *replicaPair) { p.list() }},
		// Their last answer, from before the spare joined, lists only the voter.
		"the seeds do not answer":     {true, func(p *replicaPair) { p.seeds.Store(nil) }},
		"the seeds may be incomplete": {false, func(p *replicaPair) { p.list(p.voter) }},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				p := startPair(t, cluster, c.selfHeal)
				members := joinWorkers(t, p.voter.Node)
				cluster.Net.Isolate("a")
				c.seeds(p)
				nodetest.Settle(40 * time.Second)
				for range 60 {
					reasons := strings.Join(p.voter.Node.NotReady(), "; ")
					if !strings.Contains(reasons, "cut off") || ownedKeys(members) > 0 {
						t.Fatalf("it owns %d keys, and is not ready because of %q", ownedKeys(members), reasons)
					}
					nodetest.Settle(time.Second)
				}
			})
		})
	}
}
