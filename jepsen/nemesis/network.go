//go:build linux

package nemesis

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/jepsen/cuts"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/tapswitch"
)

// networkKinds returns the faults of the network between the nodes.
func networkKinds() []Kind {
	kinds := []Kind{
		{Name: "cut-leader", About: "isolate the leader of the strong keyspace", Requires: needsNamespaces, Inject: func(ctx context.Context, s *Scene) (Fault, error) {
			n, err := s.leader(ctx)
			if err != nil {
				return Fault{}, err
			}
			return isolate(s, []*lab.Node{n})
		}},
		{Name: "mute-leader", About: "drop the packets that the leader sends, but not those that it receives", Requires: needsNamespaces, Inject: muteLeader},
		{Name: "flap", About: "repeatedly take a node's link down and up", Requires: needsNamespaces, Inject: flap},
		{Name: "new-address", About: "restart a node at a different address", Requires: needsNamespaces, Inject: readdress},
	}
	for _, k := range cuts.Kinds() {
		kinds = append(kinds, Kind{Name: k.Name, About: k.About, Requires: needsNodes(k.Nodes), Inject: func(_ context.Context, s *Scene) (Fault, error) {
			first, second := s.sides(k.Minority(len(s.Nodes)))
			f, err := injectCut(s, k.Between(first, second), fmt.Sprintf("%s: %s and %s", k.Name, strings.Join(first, ","), strings.Join(second, ",")))
			f.Sides = [2][]string{first, second}
			return f, err
		}})
	}
	for _, k := range tapswitch.Kinds() {
		kinds = append(kinds, Kind{Name: k.Name, About: k.About, Requires: needsNodes(2), Inject: func(_ context.Context, s *Scene) (Fault, error) {
			return injectTap(s, k)
		}})
	}
	return kinds
}

// needsNodes returns a Kind.Requires function for a network fault that needs a minimum
// number of nodes.
func needsNodes(nodes int) func(*lab.Cluster) error {
	return func(c *lab.Cluster) error {
		if len(c.Nodes) < max(2, nodes) {
			return fmt.Errorf("the cluster has %d nodes, but the fault requires %d", len(c.Nodes), max(2, nodes))
		}
		return needsNamespaces(c)
	}
}

// sides splits the nodes randomly into two groups. The first has the given size.
func (s *Scene) sides(first int) (a, b []string) {
	all := lab.Names(s.randomNodes(len(s.Nodes)))
	return all[:first], all[first:]
}

// isolate partitions the given nodes from all others.
func isolate(s *Scene, some []*lab.Node) (Fault, error) {
	a, b := lab.Names(some), lab.Names(s.Others(some...))
	return injectCut(s, cuts.Fault{Name: "cut", Pairs: cuts.BothWays(a, b)}, fmt.Sprintf("%s partitioned from %s", strings.Join(a, ","), strings.Join(b, ",")))
}

func muteLeader(ctx context.Context, s *Scene) (Fault, error) {
	n, err := s.leader(ctx)
	if err != nil {
		return Fault{}, err
	}
	return injectCut(s, cuts.Fault{Name: "mute-leader", Pairs: cuts.Across([]string{n.Name}, lab.Names(s.Others(n)))}, n.Name+" cannot send packets")
}

// injectCut installs the nftables rules of f on the switch.
func injectCut(s *Scene, f cuts.Fault, what string) (Fault, error) {
	c, err := cuts.Inject(s.Switch, f)
	if err != nil {
		return Fault{}, err
	}
	return Fault{
		What: what,
		Proof: func(context.Context) (string, error) {
			counted, err := c.Count()
			if err != nil {
				return "", err
			}
			return fmt.Sprintf("%d of %d frames affected", counted.Hit, counted.All()), c.Proves(counted)
		},
		Heal: func(context.Context) error { return c.Heal() },
	}, nil
}

// injectTap injects a fault through the userspace TAP switch. A bandwidth limit affects
// one link; all other kinds affect every link.
func injectTap(s *Scene, k tapswitch.Kind) (Fault, error) {
	first, second := s.sides(1)
	pairs, between := cuts.EveryPair(first, second), "all nodes"
	if k.Rate > 0 {
		pairs, between = cuts.OnePair(first, second), first[0]+" to "+second[0]
	}
	t, err := tapswitch.Open(s.Switch, lab.Names(s.Nodes), s.Rand.Uint64())
	if err != nil {
		return Fault{}, err
	}
	if err := t.Set(pairs, k.Effects); err != nil {
		return Fault{}, errors.Join(err, t.Close())
	}
	return Fault{
		What: fmt.Sprintf("%s: %s", k.Name, between),
		Proof: func(context.Context) (string, error) {
			counted := t.Counts(pairs)
			unread, err := t.Unread()
			return fmt.Sprintf("%v, %d unread", counted, unread), errors.Join(err, k.Proves(counted))
		},
		Heal: func(context.Context) error { return t.Close() },
	}, nil
}

// flap takes a node's link down and up repeatedly until the fault is healed.
func flap(_ context.Context, s *Scene) (Fault, error) {
	n := s.randomNode()
	var pauses []time.Duration // drawn in advance, because s.Rand is not safe for concurrent use
	for range 100 {
		pauses = append(pauses, time.Duration(50+s.Rand.IntN(400))*time.Millisecond)
	}
	var mu sync.Mutex // protects downs and failed
	var downs int
	var failed error
	end := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := 0; ; i++ {
			up := i%2 == 1
			err := netlab.Turn(s.Switch.Namespace, n.Name, up)
			carrier, e := netlab.Carrier(n.Namespace, "eth0")
			mu.Lock()
			if failed = errors.Join(failed, err, e); failed == nil && !up && !carrier {
				downs++
			}
			stop := failed != nil
			mu.Unlock()
			if stop {
				return
			}
			select {
			case <-end:
				return
			case <-time.After(pauses[i%len(pauses)]):
			}
		}
	})
	return Fault{
		What: "the link of " + n.Name + " flaps",
		Proof: func(context.Context) (string, error) {
			mu.Lock()
			defer mu.Unlock()
			if failed == nil && downs == 0 {
				return "", errors.New("the carrier was never lost")
			}
			return fmt.Sprintf("%s lost its carrier %d times", n.Name, downs), failed
		},
		Heal: func(context.Context) error {
			close(end)
			wg.Wait()
			return netlab.Turn(s.Switch.Namespace, n.Name, true)
		},
	}, nil
}

// readdress restarts a node at a different address, which the node keeps after the
// fault.
func readdress(_ context.Context, s *Scene) (Fault, error) {
	n := s.randomNode()
	before := n.Mesh
	if err := n.Stop(); err != nil {
		return Fault{}, err
	}
	if err := errors.Join(s.Readdress(n), s.Start(n)); err != nil {
		return Fault{}, err
	}
	other := s.Others(n)[0]
	return Fault{
		What: fmt.Sprintf("%s moves from %s to %s", n.Name, before, n.Mesh),
		Proof: func(ctx context.Context) (string, error) {
			c, err := other.Client(ctx)
			if err != nil {
				return "", err
			}
			members, err := c.Members(ctx)
			if err != nil {
				return "", err
			}
			for _, m := range members {
				if m.Name == n.Name && m.Addr == n.Mesh {
					return fmt.Sprintf("%s lists %s at %s", other.Name, m.Name, m.Addr), nil
				}
			}
			return "", fmt.Errorf("%s does not list %s at %s", other.Name, n.Name, n.Mesh)
		},
		Heal: func(context.Context) error { return nil },
	}, nil
}
