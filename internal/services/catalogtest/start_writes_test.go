package catalogtest

import (
	"log/slog"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/services"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

var (
	wakeupsPattern   = regexp.MustCompile(`(?m)^meshkv_services_wakeups_total (\d+)$`)
	opsIssuedPattern = regexp.MustCompile(`(?m)^meshkv_ops_issued_total\{keyspace="(.*)"\} (\d+)$`)
)

// opsIssued returns the number of ops that the current runs of the machines have issued, by keyspace.
func opsIssued(t *testing.T, machines ...*nodetest.Machine) map[string]int {
	ops := make(map[string]int)
	for _, m := range machines {
		text, err := m.Node.Inspect(t.Context(), client.InspectMetrics)
		must(t, err)
		for _, match := range opsIssuedPattern.FindAllStringSubmatch(string(text), -1) {
			n, err := strconv.Atoi(match[2])
			must(t, err)
			ops[match[1]] += n
		}
	}
	return ops
}

// offer lists m in the service "own", as an agent with Consul's API lists itself in "consul".
func offer(t *testing.T, m *nodetest.Machine) {
	n := m.Node
	isOffered := func(s *client.Service) bool { return s.Port == 8500 }
	go func() {
		if err := n.OfferService(t.Context(), client.Service{Name: "own", Port: 8500}, isOffered); err != nil {
			t.Error(err)
		}
	}()
}

// startAgent starts m with a service file and an offered service.
func startAgent(t *testing.T, m *nodetest.Machine) {
	m.Start()
	var file services.Declarations
	must(t, file.AddService("file", client.Service{Name: "declared"}, nil))
	_, err := m.Node.DeclareServices(&file)
	must(t, err)
	offer(t, m)
}

// Every op costs every node of the cluster CPU time.
func TestOpsPerStart(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		quiet := slog.New(slog.DiscardHandler)
		others := c.Form(nodetest.Shape{Servers: 1, Agents: 4, Configure: func(cfg *node.Config) { cfg.Logger = quiet }})
		for _, m := range others {
			offer(t, m)
		}
		nodetest.Settle(settled)
		agent := c.NewMachine(node.Config{Name: "new", Join: []string{others[0].Node.MeshAddr()}, Logger: quiet})
		start := func(what string) {
			t.Helper()
			before := opsIssued(t, others...)
			startAgent(t, agent)
			nodetest.Settle(settled)
			limits := map[string]int{"_members": 1, "_services": 1}
			for name, n := range opsIssued(t, agent) {
				if n > limits[name] {
					t.Errorf("%s: the agent issued %d ops in %s, want at most %d", what, n, name, limits[name])
				}
			}
			// One node deletes the old member record if SWIM reports the restart before the new record arrives.
			limits = map[string]int{"_members": 1}
			for name, n := range opsIssued(t, others...) {
				n -= before[name]
				if n > limits[name] && name != "_seals" { // sealing is batched, and has its own tests
					t.Errorf("%s: the other nodes issued %d ops in %s, want at most %d", what, n, name, limits[name])
				}
			}
			await(t, others[0], "declared", "new/declared=passing")
			await(t, others[0], "own", "a1/own=passing a2/own=passing a3/own=passing a4/own=passing new/own=passing s1/own=passing")
		}
		start("join")
		register(t, agent, client.Service{Name: "web", Checks: []client.HealthCheck{{TTL: time.Hour, Status: client.CheckPassing}}})
		register(t, agent, client.Service{Name: "db"})
		nodetest.Settle(time.Second)

		agent.Stop()
		start("clean restart")
		agent.Crash()
		start("crash")
		agent.Crash()
		nodetest.Settle(20 * time.Second)
		start("long outage")
		await(t, others[0], "web", "new/web=passing")

		others[0].Restart()
		nodetest.Settle(settled)
		if n := opsIssued(t, others[0])["_members"]; n != 1 {
			t.Errorf("a server wrote its member record %d times after a restart, want 1", n)
		}
	})
}

func TestOfferWakesNoQuery(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 3})
		for _, m := range m {
			offer(t, m)
			nodetest.Settle(time.Second)
		}
		await(t, m[1], "own", "a1/own=passing a2/own=passing a3/own=passing")
		text, err := m[0].Node.Inspect(t.Context(), client.InspectMetrics)
		must(t, err)
		if got := wakeupsPattern.FindStringSubmatch(string(text)); got == nil || got[1] != "0" {
			t.Errorf("got the metric %q, want no wakeups", got)
		}
	})
}

// A node that reaches no peer must not leave an invalid result in its replica while it waits for the sync.
func TestStartPostponesNoChangeOfHealth(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 2})
		register(t, m[1], client.Service{Name: "web", Checks: []client.HealthCheck{{TTL: 5 * time.Second, Status: client.CheckPassing}}})
		register(t, m[1], client.Service{Name: "db"})
		nodetest.Settle(time.Second)
		m[1].Stop()
		nodetest.Settle(20 * time.Second)
		c.Net.Isolate("a2")
		m[1].Start()
		for _, want := range []int{1, 2} { // web at once, and db after the timeout
			nodetest.Settle(1500 * time.Millisecond)
			if got := opsIssued(t, m[1])["_services"]; got != want {
				t.Errorf("got %d ops, want %d", got, want)
			}
		}
	})
}

func TestRestartWithMoreRecordsThanFitInAnOp(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 2})
		var want []string
		for id := 'a'; id <= 'p'; id++ {
			register(t, m[1], client.Service{Name: "web", ID: string(id), Meta: map[string]string{"pad": strings.Repeat("x", 20<<10)}})
			want = append(want, "a2/"+string(id)+"=passing")
		}
		m[1].Restart()
		nodetest.Settle(5 * time.Second) // less than peers wait for the records of a node that has returned
		if got := instances(t, m[0], "web"); got != strings.Join(want, " ") {
			t.Errorf("got %q, want all passing", got)
		}
		if got := opsIssued(t, m[1])["_services"]; got != 2 {
			t.Errorf("got %d ops, want 2", got)
		}
	})
}
