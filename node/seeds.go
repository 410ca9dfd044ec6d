package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// discover returns the function through which the mesh calls Config.Seeds, or nil.
func (c *Config) discover() func(context.Context) ([]string, error) {
	if c.Seeds == nil {
		return nil
	}
	return func(ctx context.Context) ([]string, error) {
		seeds, err := c.Seeds(ctx)
		if err != nil {
			return nil, err
		}
		if len(seeds) == 0 && c.BootstrapExpect > 0 { // probably a registry that has not loaded yet, which would hide a live cluster
			return nil, errors.New("it returned nothing, but with Config.BootstrapExpect it must list every replica, including this one")
		}
		addrs := make([]string, len(seeds))
		for i, seed := range seeds {
			if strings.Contains(seed, "@") { // resolving a token would leak it to DNS servers
				return nil, errors.New("it returned a join token; pass TOKEN@HOST in Config.Join")
			}
			addrs[i] = peers.WithPort(seed, peers.MeshPort)
		}
		return addrs, nil
	}
}

// currentSeeds returns Config.Join with the addresses that Config.Seeds returns now.
func (c *Config) currentSeeds(ctx context.Context) ([]string, error) {
	if c.Seeds == nil {
		return c.Join, nil
	}
	addrs, err := c.discover()(ctx)
	if err != nil {
		return nil, fmt.Errorf("call Config.Seeds: %w", err)
	}
	return append(addrs, c.Join...), nil
}

// newSeeds returns the node's seeds. The mesh must exist.
func (n *Node) newSeeds() *peers.Seeds {
	cfg := &n.cfg
	join := cfg.Join
	if cfg.Seeds != nil {
		join = append([]string{mesh.DiscoveredSeed}, join...)
	}
	return peers.NewSeeds(peers.SeedsConfig{
		Mesh: n.mesh, Join: join, Own: []string{n.mesh.Addr(), cfg.Bind, cfg.Advertise}, Cluster: cfg.Cluster,
		Founder: cfg.BootstrapExpect == 1 || slices.Equal(cfg.BootstrapServers, []string{cfg.Name}), Started: n.started,
	})
}
