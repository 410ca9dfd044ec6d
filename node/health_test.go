package node_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

func awaitSafeToStop(t *testing.T, m *nodetest.Machine) {
	t.Helper()
	nodetest.AwaitNil(t, func() error {
		if h := m.Node.Health(t.Context()); !h.SafeToStop {
			return fmt.Errorf("not safe to stop at %s: %q", m.Name(), h.Reasons)
		}
		return nil
	})
}

// wantUnsafe checks that the machines report the tolerance, and a reason that contains text.
func wantUnsafe(t *testing.T, tolerance int, text string, machines ...*nodetest.Machine) {
	t.Helper()
	for _, m := range machines {
		st := statusOf(t, m)
		if st.SafeToStop || st.FailureTolerance == nil || *st.FailureTolerance != tolerance || !strings.Contains(strings.Join(st.Health.Reasons, "\n"), text) {
			t.Errorf("at %s: got %+v, want tolerance %d because of %q", m.Name(), st.Health, tolerance, text)
		}
	}
}

// followerOfAll returns a server that leads no Raft group, and any other server.
func followerOfAll(t *testing.T, servers []*nodetest.Machine) (follower, other *nodetest.Machine) {
	groups := servers[0].Node.Health(t.Context()).Groups
	i := slices.IndexFunc(servers, func(m *nodetest.Machine) bool {
		return !slices.ContainsFunc(groups, func(g client.GroupHealth) bool { return g.Leader == m.Name() })
	})
	return servers[i], servers[(i+1)%len(servers)]
}

// SafeToStop is false immediately after a failure, before the failure detector has
// noticed it.
func TestSafeToStopUsesFreshEvidence(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers, agent := strongCluster(t, cluster, "locks")
		awaitSafeToStop(t, agent)
		if code, body := callHTTP(t, agent, "GET", "/safe-to-stop", ""); code != http.StatusOK {
			t.Errorf("healthy cluster: got %d %s", code, body)
		}
		victim, other := followerOfAll(t, servers)
		cluster.Net.Isolate(victim.Name())
		wantUnsafe(t, 0, victim.Name()+" does not answer", other, agent)
		if code, body := callHTTP(t, agent, "GET", "/safe-to-stop", ""); code != http.StatusServiceUnavailable || !strings.Contains(body, victim.Name()) {
			t.Errorf("isolated server: got %d %s", code, body)
		}
		cluster.Net.Heal()
		awaitSafeToStop(t, agent)

		victim, other = followerOfAll(t, servers)
		victim.Stop()
		wantUnsafe(t, 0, victim.Name()+" does not answer", other, agent)
		victim.Start()
		awaitSafeToStop(t, agent)

		// A follower with a hung disk still answers, but falls behind.
		victim, other = followerOfAll(t, servers)
		victim.Disk.Hang()
		mustPut(t, open(t, other, "locks"), "k", "1", nil)
		wantUnsafe(t, 0, "server "+victim.Name(), other)
		victim.Disk.Heal()
		awaitSafeToStop(t, agent)

		cluster.Net.Isolate(agent.Name())
		if h := agent.Node.Health(t.Context()); h.SafeToStop || h.FailureTolerance != nil || len(h.Problems) == 0 {
			t.Errorf("isolated agent: got %+v, want an unknown tolerance", h)
		}
	})
}

// replaceDisk restarts a stopped server with an empty disk, and joins it through another one.
func replaceDisk(m, other *nodetest.Machine) {
	m.Disk.Wipe()
	m.Config.Init, m.Config.Join = false, []string{other.JoinAddr(true)}
	m.Start()
}

// A steadyWriter puts numbered keys into a strong keyspace until it is stopped.
type steadyWriter struct {
	acked        []string
	longestPause time.Duration
	cancel       context.CancelFunc
	done         chan struct{}
}

func startSteadyWriter(t *testing.T, ks client.Keyspace) *steadyWriter {
	ctx, cancel := context.WithCancel(t.Context())
	w := &steadyWriter{cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(w.done)
		for i, last := 0, time.Now(); ctx.Err() == nil; i++ {
			attempt, cancel := context.WithTimeout(ctx, time.Second)
			_, err := ks.Put(attempt, fmt.Sprint(i), []byte("1"), nil)
			cancel()
			w.longestPause = max(w.longestPause, time.Since(last))
			if err == nil {
				w.acked, last = append(w.acked, fmt.Sprint(i)), time.Now()
			}
			time.Sleep(100 * time.Millisecond)
		}
	}()
	return w
}

func (w *steadyWriter) stop() {
	w.cancel()
	<-w.done
}

// An orchestrator that replaces each server as soon as the previous one is ready loses nothing.
func TestReplaceServersByReadiness(t *testing.T) {
	t.Parallel()
	for _, secured := range []bool{false, true} {
		t.Run(fmt.Sprint("secured=", secured), func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				all := cluster.Form(nodetest.Shape{Servers: 3, Agents: 1, Secured: secured})
				servers, agent := all[:3], all[3]
				cluster.CreateStrong("locks", 3)
				ks := open(t, agent, "locks")
				writer := startSteadyWriter(t, ks)
				defer writer.stop()
				nodetest.Settle(time.Second)
				for i, s := range servers {
					s.Stop()
					start := time.Now()
					if i == 0 && !secured {
						s.Disk.Wipe() // the first server has no seeds, so the others must find it
						s.Start()
					} else {
						replaceDisk(s, servers[(i+1)%3])
					}
					for len(s.Node.NotReady()) > 0 { // poll fast, to catch any moment of early readiness
						if time.Sleep(time.Millisecond); time.Since(start) > time.Minute {
							t.Fatalf("%s is not ready: %q", s.Name(), s.Node.NotReady())
						}
					}
					t.Logf("%s was ready after %v", s.Name(), time.Since(start))
				}
				nodetest.Settle(time.Second)
				writer.stop()
				t.Logf("%d writes, longest pause %v", len(writer.acked), writer.longestPause)
				if election := 3 * time.Second; writer.longestPause > election {
					t.Errorf("writes paused for %v", writer.longestPause)
				}
				for _, key := range writer.acked {
					if _, err := ks.Get(within(t, 5*time.Second), key, &client.GetOptions{Linearizable: true}); err != nil {
						t.Fatalf("acknowledged key %s: %v", key, err)
					}
				}
			})
		})
	}
}

// Live servers with empty disks are not voters. They stay unready and serve eventual
// keyspaces, the other nodes stay ready, and the warning offers a recovery.
func TestWipedMajority(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers, agent := strongCluster(t, cluster, "locks")
		awaitSafeToStop(t, agent)
		for _, s := range servers[1:] {
			s.Stop()
		}
		for _, s := range servers[1:] {
			replaceDisk(s, servers[0])
		}
		nodetest.Settle(15 * time.Second)
		for _, s := range servers {
			if got := strings.Join(s.Node.Warnings(), "\n"); !strings.Contains(got, "Raft state of s2 and s3 was lost") || !strings.Contains(got, "'meshkv recover'") {
				t.Errorf("warnings of %s: %s", s.Name(), got)
			}
		}
		wantUnsafe(t, -1, "Raft state of s2 and s3 was lost", servers[0], servers[1], agent)
		if got := slices.Concat(servers[0].Node.NotReady(), agent.Node.NotReady()); len(got) > 0 {
			t.Errorf("readiness of intact nodes depends on the quorum: %q", got)
		}
		if got := servers[1].Node.NotReady(); len(got) == 0 {
			t.Error("a wiped server is ready")
		}
		mustPut(t, open(t, servers[1], "eventual"), "k", "1", nil)

		start := time.Now()
		err := servers[0].Node.Leave(t.Context())
		if !errors.Is(err, client.ErrNoQuorum) || !strings.Contains(err.Error(), "only copy of the placement table and keyspace locks") || time.Since(start) > time.Second {
			t.Errorf("leave at the survivor: got %v after %v", err, time.Since(start))
		}
	})
}

// Orchestrators that start one server at a time wait for its readiness first.
func TestFirstServerIsReadyWithoutTheOthers(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := cluster.Start(node.Config{Name: "s1", Server: true, BootstrapServers: []string{"s1", "s2", "s3"}})
		if took := nodetest.Await(t, "s1 is ready", func() bool { return len(s.Node.NotReady()) == 0 }); took > 10*time.Second {
			t.Errorf("ready after %v", took)
		}
		if h := s.Node.Health(t.Context()); h.SafeToStop || h.FailureTolerance != nil {
			t.Errorf("got %+v, want an unknown tolerance", h)
		}
	})
}

// Servers leave one by one: the first hands over to a spare, the next two shrink the
// groups, and the last is refused.
func TestLeaveKeepsStrongData(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers, agent := strongCluster(t, cluster, "locks")
		mustPut(t, open(t, agent, "locks"), "k", "1", nil)
		spare := cluster.Start(node.Config{Name: "s4", Server: true, Join: []string{agent.JoinAddr(true)}})
		nodetest.AwaitReady(t, cluster.Machines()...)
		if err := agent.Node.ForceLeave(t.Context(), "s1"); !errors.Is(err, client.ErrBadRequest) {
			t.Errorf("force-leave of a live voter: got %v", err)
		}
		for i, s := range servers {
			if err := s.Node.Leave(t.Context()); err != nil {
				t.Fatalf("leave at %s: %v", s.Name(), err)
			}
			<-s.Node.Done()
			if i == 0 {
				awaitSafeToStop(t, agent)
			}
		}
		wantUnsafe(t, 0, "with a single voter", spare)
		start := time.Now()
		for _, err := range []error{agent.Node.Decommission(t.Context(), "s4"), spare.Node.Leave(t.Context())} {
			if !errors.Is(err, client.ErrConflict) || !strings.Contains(err.Error(), "s4 is the last voter") || time.Since(start) > time.Second {
				t.Errorf("removing the last voter: got %v after %v", err, time.Since(start))
			}
		}
		if got := value(open(t, spare, "locks"), "k"); got != "1" {
			t.Errorf("got %q after three servers left", got)
		}

		for _, c := range []struct {
			query, want string
			code        int
		}{
			{"", "last voter", http.StatusConflict},
			{"?force=true", "loses the only copy of the placement table and keyspace locks", http.StatusOK},
		} {
			if code, body := callHTTP(t, spare, "POST", "/v1/leave"+c.query, ""); code != c.code || !strings.Contains(body, c.want) {
				t.Fatalf("POST /v1/leave%s: got %d %s", c.query, code, body)
			}
		}
		<-spare.Node.Done()
	})
}

// If all voters leave at the same time, at least one stays and keeps the data.
func TestConcurrentLeavesKeepAVoter(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers, agent := strongCluster(t, cluster, "locks")
		mustPut(t, open(t, agent, "locks"), "k", "1", nil)
		awaitSafeToStop(t, agent)
		results := make(chan error)
		for _, s := range servers {
			go func() { results <- s.Node.Leave(t.Context()) }()
		}
		refused := 0
		for range servers {
			if err := <-results; err != nil {
				refused++
				t.Log(err)
			}
		}
		if refused == 0 {
			t.Fatal("all servers left")
		}
		nodetest.Await(t, "the key is readable", func() bool {
			_, err := open(t, agent, "locks").Get(within(t, time.Second), "k", &client.GetOptions{Linearizable: true})
			return err == nil
		})
	})
}

// A wiped server registers its new disk during the decommission, which must still finish.
// A leave that SIGTERM interrupts must not report success.
func TestInterruptedDepartures(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers := cluster.Form(nodetest.Shape{Servers: 3})
		servers[2].Stop()
		replaceDisk(servers[2], servers[0])
		nodetest.Settle(3 * time.Second)
		if err := servers[0].Node.Decommission(within(t, time.Minute), "s3"); err != nil {
			t.Fatalf("decommission of a wiped server: %v", err)
		}
		nodetest.Settle(15 * time.Second)
		if got := servers[0].Node.Health(t.Context()).Groups[0].Replicas; len(got) != 2 {
			t.Errorf("the decommissioned server has a replica again: %+v", got)
		}

		cluster.Net.SetDelay(testnet.Route{}, 20*time.Millisecond)
		c, result := servers[1].Client(nil), make(chan error)
		go func() { result <- c.Leave(t.Context()) }()
		nodetest.Settle(50 * time.Millisecond)
		servers[1].Stop()
		if err := <-result; err == nil {
			t.Error("a server that was stopped during leave reports that it has left")
		}
	})
}

func TestClockAheadWarningClears(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodes := cluster.Form(nodetest.Shape{Agents: 2})
		warns := func() bool { return hasWarningWith(nodes[0], "writes came from a clock") }
		nodes[1].SkewClock(10 * time.Second)
		mustPut(t, open(t, nodes[1], "ks"), "k", "1", nil)
		nodetest.Await(t, "the warning appears", warns)
		nodes[1].SkewClock(0)
		nodetest.Await(t, "the warning clears", func() bool { return !warns() })
	})
}

// A server that leaves is drained only until its next start, so it becomes a voter
// again when it rejoins.
func TestServerThatLeftVotesAgainWhenItReturns(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers := cluster.Form(nodetest.Shape{Servers: 3})
		awaitSafeToStop(t, servers[0])
		if err := servers[2].Node.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		servers[2].Restart()
		awaitSafeToStop(t, servers[0])
	})
}

// A server whose leave is refused after it has given up its replicas gets them back.
func TestRefusedLeaveUndoesDrain(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		var servers []*nodetest.Machine
		for _, name := range []string{"s1", "s2", "s3"} {
			cfg := node.Config{Name: name, Server: true, BootstrapServers: []string{"s1", "s2", "s3"}, Keyspaces: []string{"none"}}
			if len(servers) > 0 {
				cfg.Join = []string{servers[0].Node.MeshAddr()}
			}
			servers = append(servers, cluster.Start(cfg))
		}
		awaitSafeToStop(t, servers[0])
		leaver := servers[2]
		agent := cluster.Start(node.Config{Name: "a", Join: []string{leaver.Node.MeshAddr()}})
		mustJoin(t, leaver, "ks")
		mustPut(t, open(t, leaver, "ks"), "first", "1", nil)
		nodetest.AwaitConverged(t, "ks", leaver, agent)
		nodetest.Settle(2 * time.Second)
		agent.Stop() // the only node that could take over the eventual keyspace
		mustPut(t, open(t, leaver, "ks"), "second", "2", nil)

		if err := leaver.Node.Leave(t.Context()); !leaveRefused(err) {
			t.Fatalf("Leave = %v, want a refusal", err)
		}
		awaitSafeToStop(t, servers[0])

		// A decommission by the operator outlasts a refused leave.
		if err := servers[0].Node.Decommission(t.Context(), "s3"); err != nil {
			t.Fatal(err)
		}
		if err := leaver.Node.Leave(t.Context()); !leaveRefused(err) {
			t.Fatalf("Leave = %v, want a refusal", err)
		}
		nodetest.Settle(2 * time.Minute)
		wantUnsafe(t, 0, "with two voters", servers[0])
	})
}
