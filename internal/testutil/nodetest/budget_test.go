package nodetest_test

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

var budgetSize = flag.Int("budget", 30, "nodes of TestMessageBudgets")

// TestMessageBudgets limits what ordinary events cost each node of a sparse topology. The counts vary
// with random timers and the order of goroutines. The phases share a cluster, because starting it takes most of the time.
func TestMessageBudgets(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		b := budgets{t: t, cluster: c}
		b.start(*budgetSize)
		b.checkPositions()
		b.checkSpacedWrites()
		b.checkRepair()
		b.checkRestarts()
	})
}

type budgets struct {
	t       *testing.T
	cluster *nodetest.Cluster
	all     []*nodetest.Machine
}

const (
	frames   = "meshkv_keyspace_sent_frames_total"
	messages = "meshkv_messages_received_total"
	rounds   = "meshkv_sessions_total"
)

// restarted returns the tenth of the agents that has disks.
func (b *budgets) restarted() []*nodetest.Machine { return b.all[len(b.all)*9/10:] }

func (b *budgets) start(size int) {
	servers := []string{"n0", "n1", "n2"}
	for i := range size {
		cfg := node.Config{Name: fmt.Sprint("n", i), Logger: slog.New(slog.DiscardHandler)}
		if i < len(servers) {
			cfg.Server, cfg.BootstrapServers = true, servers
		} else if i < size*9/10 {
			cfg.Durability = node.DurabilityMemory
		}
		for _, seed := range b.all[:min(i, len(servers))] {
			cfg.Join = append(cfg.Join, seed.Host.Addr(7950))
		}
		b.all = append(b.all, b.cluster.Start(cfg))
		time.Sleep(20 * time.Millisecond)
	}
	nodetest.AwaitReady(b.t, b.all...)
	nodetest.Settle(10 * time.Second)
	b.t.Logf("start: %v", sampleOf(b.all))
	b.cluster.CreateStrong("strong", 3)
	put(b.t, b.all[0].Node, "app", "first", "v", nil)
	must(0, b.all[0].Node.Services().Register(b.t.Context(), client.Service{Name: "web", Port: 80}, nil))
	nodetest.Settle(35 * time.Second)
	cost := b.measure(b.all[1:], func() {
		for _, m := range b.all[1:] {
			must(0, m.Node.Services().Register(b.t.Context(), client.Service{Name: "web", Port: 80}, nil))
			time.Sleep(10 * time.Millisecond)
		}
		nodetest.Settle(35 * time.Second)
	})
	b.t.Logf("a registration at each node: %v", cost.only("_services"))
}

// measure returns what a phase costs the average of the machines.
func (b *budgets) measure(machines []*nodetest.Machine, phase func()) sample {
	before := sampleOf(machines)
	phase()
	cost := sampleOf(machines)
	for series, n := range before {
		cost[series] -= n
	}
	return cost
}

func (b *budgets) limit(what string, got, most float64, cost sample) {
	b.t.Helper()
	b.t.Logf("%s: %.2f; %v", what, got, cost)
	if got <= 0 || got > most {
		b.t.Errorf("%s: %.2f, want more than 0, and at most %v", what, got, most)
	}
}

// A paused leader delays a position, so that all mirrors ask for one. The tree must form again.
func (b *budgets) checkPositions() {
	const positions = 20
	for range 2 {
		cost := b.measure(b.all, func() { nodetest.Settle(positions * pulse.Beat) }).only(`strong`)
		b.limit("copies of each position", cost.only(`kind="beacon"`).sum(messages)/positions, 1.2, cost)
		for _, m := range b.all[len(b.all)/2:][:3] {
			b.cluster.Net.Isolate(m.Name())
			nodetest.Settle(2 * time.Second)
			b.cluster.Net.Heal()
		}
		nodetest.Settle(10 * time.Second)
	}
}

// A writer's first ops follow a planned tree, and its later ones a learned tree.
func (b *budgets) checkSpacedWrites() {
	const writes, apart = 6, 10 * time.Second
	const window = writes*apart + time.Minute
	// Hellos do not count. Writes cause none, and their number varies from window to window.
	count := func(s sample) float64 { return s.sum(messages) - s.only(`kind="hello"`).sum(messages) }
	idle := count(b.measure(b.all, func() { nodetest.Settle(window) }).only(`"app"`))
	writer := b.all[4].Node
	for _, tree := range []string{"planned", "learned"} {
		cost := b.measure(b.all, func() {
			for i := range writes {
				put(b.t, writer, "app", fmt.Sprint(tree, i), "v", nil)
				nodetest.Settle(apart)
			}
			nodetest.Settle(time.Minute)
		}).only(`"app"`)
		// Summaries have random timers, so the result ranges from about 3 to 4. Announcing a write on every link costs 10 or more.
		b.limit("messages for a write on a "+tree+" tree", (count(cost)-idle)/writes, 5, cost)
		for range writes {
			put(b.t, writer, "app", "teaches the tree", "v", nil)
			nodetest.Settle(time.Second)
		}
		nodetest.Settle(time.Minute)
	}
}

// The nodes behind a silent one miss a write, before any link has timed out.
func (b *budgets) checkRepair() {
	var took []time.Duration
	for i := range 10 {
		silent, writer, key := b.all[5+i], b.all[16+i], fmt.Sprint("missed", i)
		b.cluster.Net.Isolate(silent.Name())
		start := time.Now()
		put(b.t, writer.Node, "app", key, "v", nil)
		for _, m := range b.all {
			for m != silent && !has(b.t, m, key) && time.Since(start) < time.Minute {
				nodetest.Settle(10 * time.Millisecond)
			}
		}
		took = append(took, time.Since(start))
		b.cluster.Net.Heal()
		nodetest.Settle(3*time.Second + time.Duration(i)*37*time.Millisecond)
	}
	slices.Sort(took)
	b.t.Logf("a write reached all nodes but a silent one after %v", took)
	if slowest := took[len(took)-1]; slowest > time.Second {
		b.t.Errorf("a write took %v to bypass a silent node, want at most 1s", slowest)
	}
}

func has(t *testing.T, m *nodetest.Machine, key string) bool {
	_, err := must(m.Node.Lookup("app")).Get(t.Context(), key, nil)
	return err == nil
}

func (b *budgets) checkRestarts() {
	uninvolved := b.all[:len(b.all)-len(b.restarted())]
	for _, m := range b.restarted() {
		m.Crash()
	}
	nodetest.Settle(20 * time.Second)
	cost := b.measure(uninvolved, func() {
		for _, m := range b.restarted() {
			m.Start()
			time.Sleep(20 * time.Millisecond)
		}
		for _, m := range b.all {
			nodetest.Await(b.t, "all instances pass", func() bool { return passing(m) == len(b.all) })
		}
		nodetest.Settle(time.Minute)
	})
	b.limit("rounds when a tenth of the agents restart", cost.sum(rounds), 3, cost)
}

// A sample holds the mean values of metrics over some nodes, by the name and labels of the series.
type sample map[string]float64

func sampleOf(machines []*nodetest.Machine) sample {
	s := make(sample)
	for _, m := range machines {
		text := must(m.Node.Inspect(context.Background(), client.InspectMetrics))
		for line := range strings.Lines(string(text)) {
			if fields := strings.Fields(line); len(fields) == 2 && strings.HasPrefix(line, "meshkv_") {
				s[fields[0]] += must(strconv.ParseFloat(fields[1], 64)) / float64(len(machines))
			}
		}
	}
	return s
}

// only returns the series whose name and labels contain text.
func (s sample) only(text string) sample {
	s = maps.Clone(s)
	maps.DeleteFunc(s, func(series string, _ float64) bool { return !strings.Contains(series, text) })
	return s
}

// sum adds up the series of a metric.
func (s sample) sum(metric string) (total float64) {
	for series, n := range s {
		if name, _, _ := strings.Cut(series, "{"); name == metric {
			total += n
		}
	}
	return total
}

// String lists the frames, the rounds by keyspace, and the messages by kind.
func (s sample) String() string {
	counts := make(map[string]float64)
	for series, n := range s {
		labels := strings.Split(series, `"`)
		if strings.HasPrefix(series, messages) {
			counts[labels[3]] += n
		} else if strings.HasPrefix(series, rounds) {
			counts["rounds of "+labels[1]] += n
		}
	}
	text := fmt.Sprintf("%.1f frames", s.sum(frames))
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		if counts[name] >= 0.05 {
			text += fmt.Sprintf(", %.1f %s", counts[name], name)
		}
	}
	return text
}
