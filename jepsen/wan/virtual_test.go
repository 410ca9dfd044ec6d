//go:build linux

package main

import (
	"bytes"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/node"
)

// A logBuffer collects the log of a node. It is safe for concurrent use.
type logBuffer struct {
	mu   sync.Mutex // protects text
	text []byte
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.text = append(b.text, p...)
	return len(p), nil
}

func (b *logBuffer) read() ([]byte, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return bytes.Clone(b.text), nil
}

// separate puts a wide-area link between two hosts.
func separate(network *testnet.Network, a, b string, rtt time.Duration) {
	for _, r := range []testnet.Route{{From: a, To: b}, {From: b, To: a}} {
		network.SetDelay(r, rtt/2)
		network.SetLoss(r, loss)
		network.SetStreamLoss(r, loss)
	}
}

// form creates the benchmark's cluster in virtual time. The cluster is secured, because
// TLS adds round trips to every new connection.
func form(t *testing.T, c *nodetest.Cluster) (machines []*nodetest.Machine, agents []agent) {
	var names []string
	var logs []*logBuffer
	machines = c.Form(nodetest.Shape{Servers: len(zones), Agents: agentCount - len(zones), Secured: true, Configure: func(cfg *node.Config) {
		zone, log := zoneOf(len(names)), new(logBuffer)
		cfg.Zone, cfg.Logger = zones[zone], slog.New(slog.NewTextHandler(log, nil))
		for i, other := range names {
			if zoneOf(i) != zone {
				separate(c.Net, cfg.Name, other, roundTrips[zone][zoneOf(i)])
			}
		}
		names, logs = append(names, cfg.Name), append(logs, log)
		t.Cleanup(func() {
			if text, _ := log.read(); t.Failed() {
				t.Logf("log of %s:\n%s", cfg.Name, text[max(0, len(text)-4096):])
			}
		})
	}})
	for i, m := range machines {
		agents = append(agents, agent{m.Node, logs[i].read})
	}
	c.CreateStrong(strongKeyspace, len(zones))
	for _, m := range machines {
		ks, err := m.Node.Keyspace(t.Context(), eventualKeyspace)
		if err == nil {
			_, err = ks.Put(t.Context(), m.Name(), nil, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	nodetest.AwaitConverged(t, eventualKeyspace, machines...)
	nodetest.Settle(settleTime)
	return machines, agents
}

// leaderOf returns the index of the machine that leads the strong keyspace, according to
// the machine at.
func leaderOf(t *testing.T, machines []*nodetest.Machine, at *nodetest.Machine) (leader int) {
	t.Helper()
	nodetest.Await(t, "the strong keyspace has a leader", func() bool {
		info, _ := at.Node.StrongInfo(t.Context(), strongKeyspace)
		leader = slices.IndexFunc(machines, func(m *nodetest.Machine) bool { return m.Name() == info.Leader && m.Running() })
		return leader >= 0
	})
	return leader
}

// checkLoad applies the load, and fails the test if the cluster raises an alarm.
func checkLoad(t *testing.T, agents []agent, rate float64, d time.Duration) latencies {
	t.Helper()
	l, raised, err := applyLoad(t.Context(), agents, rate, d, tier.Seed(t))
	if err != nil {
		t.Fatal(err)
	}
	var r report
	r.addLatencies(l)
	r.print(t.Output())
	t.Logf("in %v: %v", d, raised)
	if raised != (alarms{}) {
		t.Error("want no alarm")
	}
	return l
}

// checkStrongLatencies compares the median latencies with the round trips that Raft needs.
// A put travels to the leader, which waits for its nearest follower. A get in the leader's
// zone waits for that follower too.
func checkStrongLatencies(t *testing.T, l latencies, leader int) {
	t.Helper()
	const batching = 5 * time.Millisecond
	quorum := slices.Sorted(slices.Values(roundTrips[leader][:]))[1]
	for zone, name := range zones {
		if got, least := percentile(l.strongPut[zone], 50), roundTrips[zone][leader]+quorum; got < least || got > least+batching {
			t.Errorf("median strong put in zone %s: got %v, want at most %v more than %v", name, got, batching, least)
		}
	}
	if got := percentile(l.strongGet[leader], 50); got < quorum || got > quorum+batching {
		t.Errorf("median strong get at the leader: got %v, want at most %v more than %v", got, batching, quorum)
	}
}

// The cluster raises no false alarm under load, for an hour in the campaign, and its
// latencies follow from the round-trip times. It still detects and survives the loss of its
// leader.
func TestThreeZonesInVirtualTime(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		machines, agents := form(t, c)
		leader := leaderOf(t, machines, machines[0])
		t.Logf("the leader is in zone %s", zones[leader])

		l := checkLoad(t, agents, tier.Size(10.0, 5), tier.Size(20*time.Second, time.Hour))
		for zone, name := range zones {
			if got, direct := percentile(l.propagation[zone], 50), farthest(zone); got < direct || got > direct*12/10 {
				t.Errorf("median propagation from zone %s: got %v, want 1 to 1.2 times %v", name, got, direct)
			}
		}
		checkStrongLatencies(t, l, leader)
		for _, m := range machines {
			if warnings := m.Node.Warnings(); len(warnings) > 0 {
				t.Errorf("%s warns: %q", m.Name(), warnings)
			}
		}
		if h := machines[0].Node.Health(t.Context()); !h.SafeToStop || !h.SurvivesZoneLoss {
			t.Errorf("got health %+v, want a cluster that can lose any zone", h)
		}

		// A real failure must show in the counts, or their zeros above prove nothing.
		survivors := slices.Delete(slices.Clone(agents), leader, leader+1)
		before, err := countAlarms(t.Context(), survivors)
		if err != nil {
			t.Fatal(err)
		}
		machines[leader].Crash()
		if err := writeStrong(t.Context(), survivors[0]); err != nil {
			t.Fatal(err)
		}
		nodetest.Await(t, "the loss of the leader is counted", func() bool {
			after, err := countAlarms(t.Context(), survivors)
			raised := after.minus(before)
			return err == nil && raised.suspicions > 0 && raised.failures >= len(survivors) && raised.terms > 0
		})
	})
}
