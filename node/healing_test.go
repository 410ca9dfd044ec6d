package node_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A healingTest is a deployment whose replicas a, b and c are ready, and have the key k.
type healingTest struct {
	*deployment
	t   *testing.T
	old []*nodetest.Machine

	mu     sync.Mutex // protects losses
	losses map[string][]node.StrongLoss
}

func runHealingTest(t *testing.T, selfHeal bool, test func(h *healingTest)) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		h := &healingTest{deployment: newDeployment(t, c), t: t, losses: make(map[string][]node.StrongLoss)}
		h.configure = func(cfg *node.Config) {
			name := cfg.Name
			cfg.SelfHeal = selfHeal
			cfg.OnStrongLoss = func(l node.StrongLoss) {
				h.mu.Lock()
				defer h.mu.Unlock()
				h.losses[name] = append(h.losses[name], l)
			}
		}
		h.old = h.start("a", "b", "c")
		nodetest.AwaitReady(t, h.old...)
		mustPut(t, openStrong(t, h.old[0].Node, "jobs"), "k", "v", nil)
		nodetest.Settle(time.Second)
		h.wasTold("a", "[[]]")
		test(h)
	})
}

// wasTold checks the keyspaces of the losses that were reported to a replica since the last call.
func (h *healingTest) wasTold(name, want string) {
	h.t.Helper()
	h.mu.Lock()
	defer h.mu.Unlock()
	var got [][]string
	for _, l := range h.losses[name] {
		got = append(got, l.Keyspaces)
	}
	if fmt.Sprint(got) != want {
		h.t.Errorf("%s was told of %v, want %s", name, h.losses[name], want)
	}
	delete(h.losses, name)
}

// lock acquires the lock "job" at m.
func (h *healingTest) lock(m *nodetest.Machine, ttl, timeout time.Duration) (client.Held, error) {
	ctx, cancel := context.WithTimeout(h.t.Context(), timeout)
	defer cancel()
	return openStrong(h.t, m.Node, "jobs").Lock(ctx, "job", &client.LockOptions{TTL: ttl})
}

func (h *healingTest) mustLock(m *nodetest.Machine, ttl time.Duration) client.Held {
	h.t.Helper()
	held, err := h.lock(m, ttl, 3*time.Minute)
	if err != nil {
		h.t.Fatalf("lock at %s: %v", m.Name(), err)
	}
	return held
}

// staysUnavailable checks that m grants no lock for five minutes, and has a warning with the given text.
func (h *healingTest) staysUnavailable(m *nodetest.Machine, warning string) {
	h.t.Helper()
	nodetest.Settle(5 * time.Minute)
	if _, err := h.lock(m, time.Minute, 5*time.Second); err == nil {
		h.t.Fatalf("%s has granted a lock", m.Name())
	}
	if got := strings.Join(m.Node.Warnings(), "\n"); !strings.Contains(got, warning) {
		h.t.Errorf("got the warnings\n%s\nwant %q", got, warning)
	}
}

// The holder's grant is lost with the voters, so only the holder's own node knows its TTL.
func TestHealingWaitsOutLeaseThatNoVoterRemembers(t *testing.T) {
	runHealingTest(t, true, func(h *healingTest) {
		spare := h.start("z")[0]
		nodetest.AwaitReady(h.t, append(h.old, spare)...)
		first := h.mustLock(spare, 2*time.Minute)
		for _, m := range h.old {
			m.Crash()
			h.unlist(m)
		}
		fresh := h.start("x", "y")
		for !wait.Closed(first.Lost()) {
			h.wasTold("z", "[]")
			nodetest.Settle(time.Second)
		}
		if second := h.mustLock(fresh[0], time.Minute); second.Token() <= first.Token() {
			h.t.Errorf("the token has fallen from %d to %d", first.Token(), second.Token())
		}
		h.wasTold("z", "[[jobs]]")
		nodetest.AwaitReady(h.t, append(fresh, spare)...)
	})
}

func TestHealingWaitsForSilentAddress(t *testing.T) {
	runHealingTest(t, true, func(h *healingTest) {
		h.old[1].Crash()
		h.old[2].Crash()
		h.unlist(h.old[1])
		h.staysUnavailable(h.old[0], h.old[2].Config.Bind+" does not answer")
		h.unlist(h.old[2])
		h.mustLock(h.old[0], time.Minute)
		awaitValue(h.t, openStrong(h.t, h.old[0].Node, "jobs"), "k", "v")
		h.wasTold("a", "[[jobs]]")
	})
}

func TestReplicasWithoutSelfHealNeedOneRecovery(t *testing.T) {
	runHealingTest(t, false, func(h *healingTest) {
		for range 2 {
			for _, m := range h.old[1:] {
				m.Crash()
			}
			for _, m := range h.old[1:] {
				m.Start()
			}
			h.staysUnavailable(h.old[0], "quorum")
			ctx, cancel := context.WithTimeout(h.t.Context(), 30*time.Second)
			_, err := h.old[0].Node.Recover(ctx, client.RecoverOptions{})
			cancel()
			if err != nil {
				h.t.Fatal(err)
			}
			nodetest.AwaitReady(h.t, h.old...)
			nodetest.AwaitVoters(h.t, "jobs", 3, h.old...)
			awaitValue(h.t, openStrong(h.t, h.old[1].Node, "jobs"), "k", "v")
			h.wasTold("a", "[[jobs]]")
		}
	})
}

func TestWinnersTokensRiseAboveLosers(t *testing.T) {
	t.Parallel()
	for _, selfHeal := range []bool{false, true} {
		t.Run(fmt.Sprint("SelfHeal=", selfHeal), func(t *testing.T) {
			runHealingTest(t, selfHeal, func(h *healingTest) {
				winners := h.mustLock(h.old[0], 6*time.Second)
				h.cluster.Net.Isolate("a", "b", "c")
				for _, m := range h.old {
					h.unlist(m)
				}
				fresh := h.start("x", "y", "z")
				nodetest.AwaitReady(h.t, fresh...)
				losers := h.mustLock(fresh[0], 6*time.Second)
				h.wasTold("x", "[[]]")

				h.cluster.Net.Heal()
				for _, m := range h.old {
					h.dns.Add(m.Host)
				}
				next := h.mustLock(h.old[1], time.Minute)
				if next.Token() <= losers.Token() || !wait.Closed(winners.Lost()) {
					h.t.Errorf("got the token %d after %d; the earlier holder has stopped: %v", next.Token(), losers.Token(), wait.Closed(winners.Lost()))
				}
				h.wasTold("a", "[]")
				h.wasTold("x", "[[]]")
				if selfHeal {
					nodetest.AwaitReady(h.t, slices.Concat(h.old, fresh)...)
					awaitValue(h.t, openStrong(h.t, fresh[0].Node, "jobs"), "k", "v")
				}
			})
		})
	}
}

// A dialed client would still count on its lease, although no replica is left.
func TestNewReplicasWaitOutLeasesOfClients(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		d := newDeployment(t, c)
		d.configure = func(cfg *node.Config) { cfg.SelfHeal, cfg.HTTP = true, "127.0.0.1:7951" }
		all := d.start("a", "b", "c")
		nodetest.Settle(15 * time.Second)
		requireWaiting(t, "has not created or found", all...)
		nodetest.AwaitReady(t, all...)
	})
}

// The replica that the seeds list late may have renewed leases until it was unlisted again.
func TestNewReplicasWaitAgainAfterLateSeed(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		d := newDeployment(t, c)
		d.configure = func(cfg *node.Config) { cfg.SelfHeal, cfg.HTTP = true, "127.0.0.1:7951" }
		all := d.start("a", "b", "c")
		nodetest.Settle(5 * time.Second)
		silent := d.add("old")
		nodetest.Settle(time.Minute)
		d.unlist(silent)
		nodetest.Settle(12 * time.Second)
		requireWaiting(t, "has not created or found", all...)
		nodetest.AwaitReady(t, all...)
	})
}

func TestPairHealsWithItsData(t *testing.T) {
	runHealingTest(t, true, func(h *healingTest) {
		for _, m := range h.old[1:] {
			m.Crash()
			h.unlist(m)
		}
		nodetest.Settle(time.Minute)
		second := h.start("x")[0]
		nodetest.Settle(time.Minute)
		h.old[0].Crash()
		h.unlist(h.old[0])
		h.mustLock(second, time.Minute)
		awaitValue(h.t, openStrong(h.t, second.Node, "jobs"), "k", "v")
	})
}
