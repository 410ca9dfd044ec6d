//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/jepsen/cuts"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/tapswitch"
)

const (
	// maxRuns keeps the number of joiners within the addresses that package lab has for them.
	maxRuns = 15
	// stepTimeout limits each wait for the cluster.
	stepTimeout = 2 * time.Minute
	// settleTime lets the cluster finish reacting to a restart or a join before a load.
	settleTime = 5 * time.Second

	joinKeyspace = "join"
)

// A joinCase is a way for a new agent to join. Every joiner is located in zone c, and its
// only seed is in zone a, which is the farthest.
type joinCase struct {
	name string
	// alone puts the joiner in a zone of its own, as far from every agent as from its seed.
	alone bool
}

var joinCases = []joinCase{{"join a zone that has agents", false}, {"join as the only agent of a zone", true}}

// A cluster is the set of real agents, and the switch that delays their frames.
type cluster struct {
	*lab.Cluster
	agents  []agent     // the clients of Nodes
	joiners []*lab.Node // agents that have not been started: one for each run and joinCase
	tap     *tapswitch.Switch
	paths   map[time.Duration][]cuts.Pair // the pairs of ports in different zones, by round-trip time
}

// newCluster creates the network and the agents, but does not start them. The caller must
// close the cluster, even after an error.
func newCluster(dir, binary string, runs int) (c *cluster, err error) {
	c = &cluster{paths: make(map[time.Duration][]cuts.Pair)}
	if c.Cluster, err = lab.New(lab.Options{Kind: "wan", Nodes: agentCount, Servers: len(zones), Binary: binary, Dir: dir}); err != nil {
		return c, err
	}
	separate := func(a, b *lab.Node, rtt time.Duration) {
		if rtt > 0 {
			c.paths[rtt] = append(c.paths[rtt], cuts.BothWays([]string{a.Name}, []string{b.Name})...)
		}
	}
	for i, n := range c.Nodes {
		n.Args = []string{"--zone", zones[zoneOf(i)]}
		for j, other := range c.Nodes[:i] {
			separate(n, other, roundTrips[zoneOf(i)][zoneOf(j)])
		}
	}
	const seed, home = 0, len(zones) - 1
	for i := range runs * len(joinCases) {
		n, err := c.NewJoiner(fmt.Sprint("newcomer", i), c.Nodes[seed]) // the node with the higher name is slower to dial
		if err != nil {
			return c, err
		}
		zone, rtts := zones[home], roundTrips[home]
		if joinCases[i%len(joinCases)].alone {
			zone, rtts = "d", [...]time.Duration{rtts[seed], rtts[seed], rtts[seed]}
		}
		n.Args = []string{"--zone", zone, "--leave-on-terminate"}
		for j, other := range c.Nodes {
			separate(n, other, rtts[zoneOf(j)])
		}
		c.joiners = append(c.joiners, n)
	}
	if c.tap, err = tapswitch.Open(c.Switch, lab.Names(slices.Concat(c.Nodes, c.joiners)), 1); err != nil {
		return c, err
	}
	for rtt, pairs := range c.paths {
		if err := c.tap.Set(pairs, effects(rtt)); err != nil {
			return c, err
		}
	}
	return c, nil
}

func effects(rtt time.Duration) tapswitch.Effects {
	return tapswitch.Effects{Latency: rtt / 2, Loss: loss}
}

func (c *cluster) close() (err error) {
	if c.tap != nil {
		err = c.tap.Close()
	}
	return errors.Join(err, c.Close())
}

// traffic returns the statistics of all frames between zones.
func (c *cluster) traffic() (sum tapswitch.Counts) {
	for _, pairs := range c.paths {
		sum = sum.Add(c.tap.Counts(pairs))
	}
	return sum
}

// proveNetwork returns an error unless the switch has delayed the frames of every path,
// and has dropped some frames.
func (c *cluster) proveNetwork() error {
	for rtt, pairs := range c.paths {
		if err := (tapswitch.Effects{Latency: rtt / 2}).Proves(c.tap.Counts(pairs)); err != nil {
			return err
		}
	}
	return tapswitch.Effects{Loss: loss}.Proves(c.traffic())
}

// start starts the agents and creates the keyspaces of the load.
func (c *cluster) start(ctx context.Context) error {
	if err := c.StartAll(ctx); err != nil {
		return err
	}
	for _, n := range c.Nodes {
		at, err := n.Client(ctx)
		if err != nil {
			return err
		}
		c.agents = append(c.agents, agent{at, func() ([]byte, error) { return os.ReadFile(n.Log()) }})
	}
	if err := c.CreateStrong(ctx, strongKeyspace, len(zones), stepTimeout); err != nil {
		return err
	}
	if err := c.AwaitVoters(ctx, strongKeyspace, len(zones), stepTimeout); err != nil {
		return err
	}
	return c.createEventual(ctx, eventualKeyspace)
}

func (c *cluster) createEventual(ctx context.Context, name string) error {
	if err := c.agents[0].CreateKeyspace(ctx, client.KeyspaceSpec{Name: name, Mode: string(client.ModeEventual)}); err != nil {
		return err
	}
	return c.AwaitSynced(ctx, name, stepTimeout)
}

// preload writes the keys that joiners copy, and waits until all agents have them.
func (c *cluster) preload(ctx context.Context, keys int) error {
	if err := c.createEventual(ctx, joinKeyspace); err != nil {
		return err
	}
	ks, err := c.agents[0].Keyspace(ctx, joinKeyspace)
	if err != nil {
		return err
	}
	errs := make([]error, 64)
	var writers sync.WaitGroup
	for w := range errs {
		writers.Go(func() {
			for i := w; i < keys && errs[w] == nil; i += len(errs) {
				_, errs[w] = ks.Put(ctx, fmt.Sprintf("%032d", i), make([]byte, valueSize), nil)
			}
		})
	}
	writers.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return c.awaitKeys(ctx, c.Nodes, keys)
}

// awaitKeys waits until the nodes have completed their initial sync of the preloaded keys.
func (c *cluster) awaitKeys(ctx context.Context, nodes []*lab.Node, keys int) error {
	return c.Await(ctx, nodes, stepTimeout, "receive all keys", func(n *lab.Node) (bool, error) {
		attempt, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		at, err := n.Client(attempt)
		if err != nil {
			return false, err
		}
		status, err := at.Status(attempt)
		return slices.ContainsFunc(status.Keyspaces, func(k client.KeyspaceStatus) bool {
			return k.Name == joinKeyspace && k.Keys == keys && !k.Joining
		}), err
	})
}

// measureChanges measures each joinCase and a failover.
func (c *cluster) measureChanges(ctx context.Context, o options, results *report) error {
	for _, j := range joinCases {
		took, err := c.join(ctx, o.keys)
		if err != nil {
			return fmt.Errorf("%s: %w", j.name, err)
		}
		results.add(j.name, took, 0)
	}
	took, err := c.failover(ctx)
	if err != nil {
		return fmt.Errorf("failover: %w", err)
	}
	results.add("failover", took, 0)
	return nil
}

// join starts the next joiner and returns how long it takes to copy the keys. The joiner
// then leaves the cluster.
func (c *cluster) join(ctx context.Context, keys int) (time.Duration, error) {
	n, start := c.joiners[0], time.Now()
	c.joiners = c.joiners[1:]
	if err := c.Start(n); err != nil {
		return 0, err
	}
	if err := c.awaitKeys(ctx, []*lab.Node{n}, keys); err != nil {
		return 0, err
	}
	took := time.Since(start)
	return took, n.Stop()
}

// failover kills the leader of the strong keyspace, and returns how long it takes until a
// write succeeds at both other servers. It then restarts the killed server.
func (c *cluster) failover(ctx context.Context) (time.Duration, error) {
	leader, _, err := c.AwaitLeader(ctx, strongKeyspace, stepTimeout)
	if err != nil {
		return 0, err
	}
	start := time.Now()
	if err := leader.Kill(); err != nil {
		return 0, err
	}
	errs := make([]error, len(zones))
	var writers sync.WaitGroup
	for i, n := range c.Nodes[:len(zones)] {
		if n != leader {
			writers.Go(func() { errs[i] = writeStrong(ctx, c.agents[i]) })
		}
	}
	writers.Wait()
	took := time.Since(start)
	if err := errors.Join(errors.Join(errs...), c.Start(leader)); err != nil {
		return 0, err
	}
	if err := c.AwaitMembers(ctx, stepTimeout); err != nil {
		return 0, err
	}
	return took, c.AwaitServing(ctx, strongKeyspace, stepTimeout)
}

// writeStrong makes one strong put, which waits for a leader if there is none.
func writeStrong(ctx context.Context, at client.Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	ks, err := at.Strong(ctx, strongKeyspace)
	if err == nil {
		_, err = ks.Put(ctx, "failover", nil, nil)
	}
	return err
}

// placeLeader forces elections until the server of the given zone wins one, because strong
// latencies depend on the leader's zone. It then lets the cluster settle.
func (c *cluster) placeLeader(ctx context.Context, zone int) error {
	const maxElections = 20
	for range maxElections {
		leader, _, err := c.AwaitLeader(ctx, strongKeyspace, stepTimeout)
		if err != nil {
			return err
		}
		if leader == c.Nodes[zone] {
			return wait.Sleep(ctx, settleTime)
		}
		if _, err := c.failover(ctx); err != nil {
			return err
		}
	}
	return fmt.Errorf("the server of zone %s won none of %d elections", zones[zone], maxElections)
}
