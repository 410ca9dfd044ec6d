package node_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/trust"
)

// awaitWarningWith waits until the machine has a warning that contains text.
func awaitWarningWith(t *testing.T, m *nodetest.Machine, text string) {
	t.Helper()
	nodetest.AwaitNil(t, func() error {
		if all := m.Node.Warnings(); !slices.ContainsFunc(all, func(w string) bool { return strings.Contains(w, text) }) {
			return fmt.Errorf("%s warns of %q, want %q", m.Name(), all, text)
		}
		return nil
	})
}

// awaitCurrentWriter writes an ephemeral value at from, and waits until it is visible
// at to with a timestamp that is not in the future.
func awaitCurrentWriter(t *testing.T, from, to *nodetest.Machine) {
	t.Helper()
	mustPut(t, open(t, from, "app"), "probe", from.Node.Inc(), &client.PutOptions{Ephemeral: true})
	nodetest.AwaitNil(t, func() error {
		e, err := open(t, to, "app").Get(t.Context(), "probe", nil)
		if err != nil || string(e.Value) != from.Node.Inc() || e.Modified.After(time.Now().Add(time.Minute)) {
			return fmt.Errorf("%s has %q, modified at %v: %v", to.Name(), e.Value, e.Modified, err)
		}
		return nil
	})
}

func TestNodeRejoinsAfterItsClockWasAhead(t *testing.T) {
	for name, restart := range map[string]bool{"restarted": true, "corrected while running": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				nodetest.Settle(time.Hour) // SWIM incarnations count from the start of virtual time
				all := cluster.Form(nodetest.Shape{Agents: 2})
				good, bad := all[0], all[1]
				bad.Stop()
				bad.SkewClock(2 * time.Hour)
				bad.Start()
				mustPut(t, open(t, bad, "app"), "early", "1", nil)
				awaitWarningWith(t, bad, "a1 refuses this node, whose clock")
				awaitWarningWith(t, good, "this node refuses a2, whose clock")
				if restart {
					bad.Stop()
				}
				bad.SkewClock(0)
				if restart {
					bad.Start()
				}
				nodetest.AwaitReady(t, all...)
				awaitCurrentWriter(t, bad, good)
				if _, err := open(t, good, "app").Get(t.Context(), "early", nil); err != nil {
					t.Errorf("the write from the time with the wrong clock: %v", err)
				}
			})
		})
	}
}

// The peers still consider the former, higher incarnation alive when the lower one arrives.
func TestQuickRestartWithAnEarlierClock(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		nodetest.Settle(time.Hour)
		all := cluster.Form(nodetest.Shape{Agents: 2})
		all[1].Stop()
		all[1].SkewClock(9 * time.Minute) // tolerated by the peer
		all[1].Start()
		nodetest.AwaitReady(t, all...)
		all[1].Stop()
		all[1].SkewClock(-5 * time.Minute)
		all[1].Start()
		nodetest.AwaitReady(t, all...)
		awaitCurrentWriter(t, all[1], all[0])
	})
}

func TestServerRecoversFromOneStartInTheFuture(t *testing.T) {
	const day = 24 * time.Hour
	for _, ahead := range []time.Duration{60 * day, 5 * 365 * day} {
		t.Run(fmt.Sprintf("%d days", ahead/day), func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				server := cluster.Start(node.Config{Name: "s1", Init: true})
				token := server.JoinAddr(false)
				server.Stop()
				server.SkewClock(ahead)
				server.Start()
				nodetest.Await(t, "the server has renewed its certificate", func() bool { return node.VaultOf(server.Node).Issued().After(time.Now().Add(day)) })
				server.Stop()
				server.SkewClock(0)
				server.Start()
				if now := node.VaultOf(server.Node).Now(); !now.Equal(time.Now()) {
					t.Errorf("the server checks tokens at %v, want %v", now, time.Now())
				}
				nodetest.Await(t, "the postdated certificate is gone", func() bool { return !node.VaultOf(server.Node).Issued().After(time.Now()) })
				nodetest.AwaitReady(t, server, startInMemory(cluster, node.Config{Name: "a1", Join: []string{token}}))
			})
		})
	}
}

func TestUnsetClockCreatesNothingPermanent(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		unset := -time.Since(time.Unix(3600, 0))
		server := cluster.NewMachine(node.Config{Name: "s1", Init: true})
		server.SkewClock(unset)
		if err := server.TryStart(); !errors.Is(err, trust.ErrClock) || !strings.Contains(err.Error(), "1970") {
			t.Fatalf("--init in 1970: got %v, want ErrClock", err)
		}
		server.SkewClock(0)
		server.Start()
		server.Stop()

		server.SkewClock(unset) // an existing server still starts
		server.Start()
		awaitWarningWith(t, server, "reads 1970")
		if _, err := server.Node.JoinToken(false, time.Hour); !errors.Is(err, trust.ErrClock) {
			t.Errorf("join token: got %v, want ErrClock", err)
		}
		if _, err := server.Node.API().Call(t.Context(), &client.Call{Op: client.OpRotateAuthority, Key: client.AuthorityRenew}); !errors.Is(err, trust.ErrClock) {
			t.Errorf("CA rotation: got %v, want ErrClock", err)
		}
	})
}
