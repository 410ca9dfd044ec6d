//go:build linux

package workload

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"

	"github.com/meshkv/meshkv/internal/containernet"
	subnetpool "github.com/meshkv/meshkv/internal/services/subnets"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

// Operation names that checkSubnets uses. The key is the name of a host.
const (
	allocateOp = "allocate" // the result is a subnetGrant
	freeOp     = "free"     // as "meshkv force-leave" does
)

// A subnetGrant is a subnet with its allocation token.
type subnetGrant struct {
	Subnet string `json:"subnet"`
	Token  uint64 `json:"token"`
}

// subnets returns a workload that checks how the container network allocates subnets.
// Each client plays one host after another. A host asks for a subnet, may ask again as
// if it had lost its state, and is then removed.
func subnets() Workload {
	type host struct {
		name      string
		allocated bool
	}
	var hosts []host // by client
	return Workload{
		Name:   "subnets",
		About:  "a subnet of the container network has one host at a time, which keeps it until the host is removed",
		Strong: true,
		Run: func(ctx context.Context, s *Site) error {
			network := containernet.Network{
				Range: netip.MustParsePrefix("10.0.0.0/8"), SubnetBits: containernet.DefaultSubnetBits, VNI: containernet.DefaultVNI, Port: containernet.DefaultPort,
			}
			if err := s.Await(ctx, s.Nodes[:1], finishTimeout, "create the network", func(n Node) (bool, error) {
				c, err := n.Client(ctx)
				if err == nil {
					err = containernet.Init(ctx, c, network, nil)
				}
				return err == nil, err
			}); err != nil {
				return err
			}
			hosts = make([]host, s.Clients*len(s.Nodes))
			named := make([]int, len(hosts))
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
				h := &hosts[id]
				if h.name == "" {
					named[id]++
					h.name = fmt.Sprintf("host-%d-%d", id, named[id])
				}
				if h.allocated && rng.IntN(3) > 0 {
					s.freeSubnet(ctx, id, s.Nodes[rng.IntN(len(s.Nodes))], h.name)
					*h = host{}
				} else if s.allocateSubnet(ctx, id, at, h.name) == history.OK {
					h.allocated = true
				}
			})
			return nil
		},
		Finish: func(ctx context.Context, s *Site) error {
			ctx, cancel := context.WithTimeout(ctx, finishTimeout)
			defer cancel()
			for id, h := range hosts {
				if at := s.Nodes[id%len(s.Nodes)]; h.allocated && s.allocateSubnet(ctx, finalClient, at, h.name) != history.OK {
					return fmt.Errorf("the final allocation for %s at %s failed although all faults are healed", h.name, at)
				}
			}
			return nil
		},
		Check: checkSubnets,
	}
}

func (s *Site) allocateSubnet(ctx context.Context, id int, at Node, name string) history.Outcome {
	return s.record(ctx, history.Op{Client: id, Node: at.String(), Name: allocateOp, Key: name}, nil, func() (any, history.Outcome, error) {
		h := containernet.Host{Name: name}
		c, err := at.Client(ctx)
		if err == nil {
			_, err = containernet.Allocate(ctx, c, func(netip.Prefix) error { return nil }, &h)
		}
		return subnetGrant{h.Subnet.String(), h.Token}, OutcomeOf(err), err
	})
}

func (s *Site) freeSubnet(ctx context.Context, id int, at Node, name string) {
	s.record(ctx, history.Op{Client: id, Node: at.String(), Name: freeOp, Key: name}, nil, func() (any, history.Outcome, error) {
		c, err := at.Client(ctx)
		if err == nil {
			_, err = subnetpool.Release(ctx, c, name)
		}
		return nil, OutcomeOf(err), err
	})
}

// checkSubnets checks that a host gets the same subnet each time that it asks, and that in
// the order of their allocation tokens, a subnet's hosts follow each other without overlap.
//
// A host's subnet may change after an indeterminate allocation, which can take effect late
// and leave the host with two subnets.
func checkSubnets(ops []history.Op) (v check.Verdict) {
	type tenure struct {
		*history.Op // the first allocation that returned the subnet
		subnetGrant
	}
	bySubnet, byHost := make(map[string][]tenure), make(map[string]tenure)
	freed, unsure := make(map[string]*history.Op), make(map[string]bool) // by host
	for i := range ops {
		t := tenure{Op: &ops[i]}
		if err := t.Decode(nil, &t.subnetGrant); err != nil {
			v.Inconclusive("%v", err)
			return v
		}
		switch before, known := byHost[t.Key]; {
		case t.Name == freeOp:
			freed[t.Key] = t.Op
		case t.Outcome != history.OK:
			unsure[t.Key] = unsure[t.Key] || t.Outcome == history.Unknown
		case before.subnetGrant != t.subnetGrant:
			if known && !unsure[t.Key] {
				v.AddAnomaly("moved", []int{before.Index, t.Index}, "%s got %v, and then %v", t.Key, before.subnetGrant, t.subnetGrant)
			}
			byHost[t.Key], bySubnet[t.Subnet] = t, append(bySubnet[t.Subnet], t)
		}
	}
	reused := 0
	for _, subnet := range slices.Sorted(maps.Keys(bySubnet)) {
		all := bySubnet[subnet]
		slices.SortStableFunc(all, func(a, b tenure) int { return cmp.Compare(a.Token, b.Token) })
		for i, next := range all[1:] {
			reused++
			if before, free := all[i], freed[all[i].Key]; before.Token == next.Token || free == nil || free.Begin > next.End {
				v.AddAnomaly("two hosts", []int{before.Index, next.Index}, "%s got %v while %s had %v", next.Key, next.subnetGrant, before.Key, before.subnetGrant)
			}
		}
	}
	if reused == 0 {
		v.Inconclusive("no subnet passed from one host to another")
	}
	v.Note("%d hosts, %d of which got the subnet of an earlier one", len(byHost), reused)
	return v
}
