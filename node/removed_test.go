package node_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

func checkNothingKept(t *testing.T, all []*nodetest.Machine) {
	t.Helper()
	awaitErasure(t, all[0], "")
	if files := filesWithSecret(all...); files != nil {
		t.Errorf("the secret is in %v", files)
	}
	if _, err := all[0].Node.RestoreKeyspace(t.Context(), "ks", nil); !errors.Is(err, client.ErrNotFound) {
		t.Errorf("restoring an erased keyspace: got %v", err)
	}
}

func TestRestoreRemovedKeyspace(t *testing.T) {
	forEachKind(t, nodetest.Shape{Servers: 3, Agents: 1}, func(t *testing.T, all []*nodetest.Machine, strong bool) {
		ctx, agent := t.Context(), all[3]
		ks := open(t, agent, "ks")
		mustPut(t, ks, "a", "1", nil)
		var token client.FencingToken
		var block client.Allocation
		if strong {
			s := openStrong(t, agent.Node, "ks")
			session := must(s.NewSession(ctx, nil))
			mustPut(t, s, "bound", "x", &client.PutOptions{Session: session.ID()})
			must(agent.Node.ChangeSettings(ctx, "ks", client.SettingsChange{History: new("2h")}))
			nodetest.Settle(time.Second)
			token = must(s.Lock(ctx, "lock", nil)).Token()
			if err := s.Allocator("ids").Define(ctx, 1, 9); err != nil {
				t.Fatal(err)
			}
			block = must(s.Allocator("ids").Allocate(ctx, nil))
		} else {
			mustPut(t, ks, "ephemeral", "x", &client.PutOptions{Ephemeral: true})
			must(agent.Node.ChangeSettings(ctx, "ks", client.SettingsChange{MaxKeys: new(int64(99))}))
		}
		mustPut(t, ks, "last", "2", &client.PutOptions{TTL: time.Hour})
		mustRemove(t, agent.Node, "ks")
		nodetest.Settle(time.Second)
		for _, m := range all {
			m.Crash()
		}
		for _, m := range all {
			m.Start()
		}
		nodetest.AwaitReady(t, all...)
		if _, err := agent.Node.GetAt(ctx, "ks", "a", client.Moment{Ago: time.Second}); err == nil || holds(t, agent, "ks") {
			t.Errorf("the removed keyspace is still there: %v", err)
		}

		if r := must(agent.Node.RestoreKeyspace(ctx, "ks", nil)); r.Keys != 2 {
			t.Errorf("got %+v, want 2 keys", r)
		}
		ks = open(t, agent, "ks")
		if e := must(ks.Get(ctx, "last", nil)); value(ks, "a") != "1" || string(e.Value) != "2" || e.Expires.IsZero() {
			t.Errorf("got %q and %+v", value(ks, "a"), e)
		}
		if strong {
			s := openStrong(t, agent.Node, "ks")
			if got := must(s.Lock(ctx, "lock", nil)).Token(); got <= token {
				t.Errorf("got the fencing token %d after %d", got, token)
			}
			if blocks := must(s.Allocator("ids").List(ctx)); len(blocks) != 1 || blocks[0] != block {
				t.Errorf("got the blocks %v, want %v", blocks, block)
			}
		}

		mustPut(t, ks, "a", "newer", nil)
		mustDelete(t, ks, "last")
		if _, err := agent.Node.RestoreKeyspace(ctx, "ks", nil); !errors.Is(err, client.ErrConflict) {
			t.Errorf("restoring over new keys: got %v", err)
		}
		must(agent.Node.RestoreKeyspace(ctx, "ks", &node.RestoreOptions{Wins: node.WinsMissing}))
		if value(ks, "a") != "newer" || value(ks, "last") != "2" {
			t.Errorf("got %q and %q", value(ks, "a"), value(ks, "last"))
		}
		nodetest.Settle(time.Second)
		mustRemove(t, agent.Node, "ks")
		nodetest.Settle(time.Second)
		if all := must(agent.Node.RemovedKeyspaces(ctx, "ks")); len(all) != 2 || all[0].Settings != all[1].Settings || all[0].OwnLog != all[1].OwnLog {
			t.Errorf("the restored keyspace had another configuration: %+v", all)
		}
	})
}

func TestEraseRemovedKeyspace(t *testing.T) {
	forEachKind(t, nodetest.Shape{Servers: 3, Agents: 1}, func(t *testing.T, all []*nodetest.Machine, strong bool) {
		ctx, n := t.Context(), all[0].Node
		fill := func() {
			mustPut(t, open(t, all[0], "ks"), "key", erasedSecret, nil)
			mustPut(t, open(t, all[0], "ks"), "other", "kept", nil)
			nodetest.Settle(3 * time.Second)
		}
		fill()
		mustRemove(t, n, "ks")
		must(n.Erase(ctx, "ks", "key"))
		awaitErasure(t, all[0], "key")
		if files := filesWithSecret(all...); files != nil {
			t.Errorf("after erasing the key, the secret is in %v", files)
		}
		if r := must(n.RestoreKeyspace(ctx, "ks", nil)); r.Keys != 1 {
			t.Errorf("got %+v, want only the other key", r)
		}

		fill()
		all[2].Stop()
		must(n.EraseKeyspace(ctx, "ks"))
		nodetest.Settle(5 * time.Second)
		all[2].Start()
		checkNothingKept(t, all)
	})
}

// Erasures that finish only after a removal leave the current values in the copies.
func TestRestoreAfterLateErasure(t *testing.T) {
	forEachKind(t, nodetest.Shape{Servers: 1, Agents: 1}, func(t *testing.T, all []*nodetest.Machine, _ bool) {
		ctx, ks := t.Context(), open(t, all[0], "ks")
		mustPut(t, ks, "key", erasedSecret, nil)
		mustPut(t, ks, "key", "current", nil)
		unblock := blockErasures(t, all...)
		must(all[0].Node.Erase(ctx, "ks", "key"))
		for _, period := range []string{"0", "1h"} {
			must(all[0].Node.ChangeSettings(ctx, "ks", client.SettingsChange{History: &period}))
		}
		nodetest.Settle(time.Second)
		mustRemove(t, all[0].Node, "ks")
		nodetest.Settle(time.Second)
		for _, m := range all {
			m.Restart()
		}
		unblock()
		nodetest.AwaitReady(t, all...)
		awaitErasure(t, all[0], "key")
		awaitErasure(t, all[0], "")
		must(all[0].Node.RestoreKeyspace(ctx, "ks", nil))
		awaitValue(t, open(t, all[0], "ks"), "key", "current")
	})
}

// The copy of a replica that had missed the overwrite has the secret as its current value.
func TestEraseFromStaleCopy(t *testing.T) {
	forEachKind(t, nodetest.Shape{Servers: 3}, func(t *testing.T, all []*nodetest.Machine, _ bool) {
		ks := open(t, all[0], "ks")
		mustPut(t, ks, "key", erasedSecret, nil)
		nodetest.Settle(10 * time.Second)
		all[2].Stop()
		nodetest.Settle(5 * time.Second)
		mustPut(t, ks, "key", "current", nil)
		must(all[0].Node.Erase(t.Context(), "ks", "key"))
		mustRemove(t, all[0].Node, "ks")
		all[2].Start()
		awaitErasure(t, all[0], "key")
		if files := filesWithSecret(all...); files != nil {
			t.Errorf("the secret is in %v", files)
		}
	})
}

func TestEraseKeepsCopyThatItCannotRewrite(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx, m := t.Context(), cluster.Form(nodetest.Shape{Agents: 1})[0]
		mustPut(t, open(t, m, "ks"), "key", erasedSecret, nil)
		mustPut(t, open(t, m, "ks"), "other", "kept", nil)
		mustRemove(t, m.Node, "ks")
		nodetest.Settle(time.Second)
		obstacle := filepath.Join(m.Disk.Dir, "removed", "new")
		if err := os.Mkdir(obstacle, 0o700); err != nil {
			t.Fatal(err)
		}
		must(m.Node.Erase(ctx, "ks", "key"))
		nodetest.Settle(5 * time.Second)
		if err := os.Remove(obstacle); err != nil {
			t.Fatal(err)
		}
		awaitErasure(t, m, "key")
		if r := must(m.Node.RestoreKeyspace(ctx, "ks", nil)); r.Keys != 1 {
			t.Errorf("got %+v, want only the other key", r)
		}
	})
}

// A write after the removal creates an eventual keyspace with the same name.
func TestEraseAfterNameIsReused(t *testing.T) {
	forEachKind(t, nodetest.Shape{Servers: 1}, func(t *testing.T, all []*nodetest.Machine, _ bool) {
		mustPut(t, open(t, all[0], "ks"), "key", erasedSecret, nil)
		mustRemove(t, all[0].Node, "ks")
		nodetest.Settle(time.Second)
		mustPut(t, open(t, all[0], "ks"), "heartbeat", "v", nil)
		must(all[0].Node.EraseKeyspace(t.Context(), "ks"))
		checkNothingKept(t, all)
	})
}

// A deposed leader has as many writes as the others, but lacks an acknowledged write.
func TestRestoreIgnoresDeposedLeader(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx, all := t.Context(), cluster.Form(nodetest.Shape{Servers: 3})
		if err := all[0].Node.CreateKeyspace(ctx, keyspaceKinds["own log"]); err != nil {
			t.Fatal(err)
		}
		nodetest.AwaitVoters(t, "ks", 3, all...)
		nodetest.Settle(10 * time.Second)
		leader := must(all[0].Node.StrongInfo(ctx, "ks")).Leader
		i := slices.IndexFunc(all, func(m *nodetest.Machine) bool { return m.Name() == leader })
		deposed, others := all[i], slices.Delete(slices.Clone(all), i, i+1)
		ks := open(t, deposed, "ks")
		mustPut(t, ks, "key", "first", nil)
		cluster.Net.Isolate(leader)
		_, _ = ks.Put(within(t, time.Second), "key", []byte("never committed"), nil)
		deposed.Crash()
		nodetest.Settle(10 * time.Second)
		mustPut(t, open(t, others[0], "ks"), "key", "acknowledged", nil)
		mustRemove(t, others[0].Node, "ks")
		cluster.Net.Heal()
		deposed.Start()
		nodetest.Await(t, "all servers have a copy", func() bool {
			removals := must(deposed.Node.RemovedKeyspaces(ctx, "ks"))
			return len(removals) == 1 && len(removals[0].Copies) == 3
		})
		must(deposed.Node.RestoreKeyspace(ctx, "ks", nil)) // among equal copies, a node prefers its own
		awaitValue(t, open(t, others[0], "ks"), "key", "acknowledged")
	})
}

// A node that crashes after it has recorded the removal still has the replica, and saves it at its start.
func TestRestoreAfterCrashDuringRemoval(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		all := cluster.Form(nodetest.Shape{Agents: 2}) // the keyspace of a lone node is provisional
		m := all[0]
		mustPut(t, open(t, m, "ks"), "a", "1", nil)
		nodetest.Settle(time.Second)
		all[1].Stop()
		files, logs := m.Disk.Snapshot(), make(map[string][]byte)
		err := node.RemoveUpToDrop(m.Node, "ks", func() { // Snapshot would wait for the drop
			for _, path := range must(filepath.Glob(filepath.Join(m.Disk.Dir, "wal-*"))) {
				logs[path] = must(os.ReadFile(path))
			}
		})
		m.Stop()
		m.Disk.RollBack(files)
		for path, log := range logs {
			err = errors.Join(err, os.WriteFile(path, log, 0o600))
		}
		if err != nil {
			t.Fatal(err)
		}
		m.Start()
		if r := must(m.Node.RestoreKeyspace(t.Context(), "ks", &node.RestoreOptions{DryRun: true})); r.Keys != 1 {
			t.Errorf("got %+v, want 1 key", r)
		}
	})
}

func TestRemovedKeyspaceExpires(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		m := cluster.Form(nodetest.Shape{Agents: 1})[0]
		mustPut(t, open(t, m, "ks"), "a", "1", nil)
		must(m.Node.ChangeSettings(t.Context(), "ks", client.SettingsChange{History: new("1m")}))
		mustRemove(t, m.Node, "ks")
		nodetest.Settle(50 * time.Second)
		must(m.Node.RestoreKeyspace(t.Context(), "ks", &node.RestoreOptions{DryRun: true}))
		nodetest.Settle(20 * time.Second)
		if _, err := m.Node.RestoreKeyspace(t.Context(), "ks", nil); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("after the history period: got %v", err)
		}
		nodetest.Settle(11 * time.Minute)
		if files := must(os.ReadDir(filepath.Join(m.Disk.Dir, "removed"))); len(files) > 0 {
			t.Errorf("%v is left", files)
		}
	})
}

// The copy of a node that was down at the removal is not restored as if it were current.
func TestRestoreRefusesStaleCopy(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		all := cluster.Form(nodetest.Shape{Agents: 2})
		mustPut(t, open(t, all[0], "ks"), "a", "1", nil)
		nodetest.AwaitConverged(t, "ks", all...)
		all[1].Stop()
		mustPut(t, open(t, all[0], "ks"), "a", "2", nil)
		mustRemove(t, all[0].Node, "ks")
		all[1].Start()
		nodetest.Settle(10 * time.Second)
		all[0].Stop()
		if _, err := all[1].Node.RestoreKeyspace(t.Context(), "ks", nil); !errors.Is(err, client.ErrUnavailable) {
			t.Errorf("got %v", err)
		}
		all[0].Start()
		nodetest.Settle(10 * time.Second)
		must(all[1].Node.RestoreKeyspace(t.Context(), "ks", nil))
		awaitValue(t, open(t, all[1], "ks"), "a", "2")
	})
}

func TestLeaveHandsOverRemovedKeyspace(t *testing.T) {
	for name, spec := range keyspaceKinds {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				ctx, old := t.Context(), cluster.Form(nodetest.Shape{Servers: 1})[0]
				if err := old.Node.CreateKeyspace(ctx, spec); err != nil {
					t.Fatal(err)
				}
				mustPut(t, open(t, old, "ks"), "a", "1", nil)
				mustRemove(t, old.Node, "ks")
				nodetest.Settle(5 * time.Second)
				recipient := cluster.Start(node.Config{Name: "recipient", Server: true, Join: []string{old.JoinAddr(true)}})
				nodetest.AwaitReady(t, old, recipient)
				nodetest.Settle(time.Minute)
				if err := old.Node.Leave(ctx); err != nil {
					t.Fatal(err)
				}
				must(recipient.Node.RestoreKeyspace(ctx, "ks", nil))
				awaitValue(t, open(t, recipient, "ks"), "a", "1")
			})
		})
	}
}

func TestLeaveRefusesToAbandonRemovedKeyspace(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx, all := t.Context(), cluster.Form(nodetest.Shape{Agents: 2})
		mustPut(t, open(t, all[0], "ks"), "a", "1", nil)
		all[1].Disk.SetFree(100 << 20)
		mustRemove(t, all[0].Node, "ks")
		nodetest.Settle(5 * time.Second)
		if err := all[0].Node.Leave(ctx); !errors.Is(err, client.ErrUnavailable) || !strings.Contains(err.Error(), "taken: ks") {
			t.Errorf("got %v, want a refusal that names the keyspace", err)
		}
		must(all[0].Node.RestoreKeyspace(ctx, "ks", nil))
		if err := all[0].Node.LeaveByForce(ctx); err != nil {
			t.Error(err)
		}
	})
}

func TestAgentOfSecuredClusterHandsOverRemovedKeyspace(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx, all := t.Context(), cluster.Form(nodetest.Shape{Servers: 1, Agents: 3, Secured: true})
		server := all[0]
		mustPut(t, open(t, all[1], "ks"), "a", "1", nil)
		nodetest.AwaitConverged(t, "ks", all...)
		server.Disk.SetFree(100 << 20)
		mustRemove(t, all[1].Node, "ks")
		nodetest.Settle(5 * time.Second)
		if err := all[1].Node.Leave(ctx); err != nil {
			t.Fatalf("another agent has a copy: %v", err)
		}
		server.Disk.SetFree(100 << 30)
		for _, agent := range all[2:] {
			if err := agent.Node.Leave(ctx); err != nil {
				t.Fatal(err)
			}
		}
		must(server.Node.RestoreKeyspace(ctx, "ks", nil))
		awaitValue(t, open(t, server, "ks"), "a", "1")
	})
}

func TestHandOverKeepsCopyUntilItHasBetterOne(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx, all := t.Context(), cluster.Form(nodetest.Shape{Agents: 2})
		recipient, other := all[0], all[1]
		mustPut(t, open(t, recipient, "ks"), "a", "1", nil)
		nodetest.AwaitConverged(t, "ks", all...)
		mustRemove(t, recipient.Node, "ks")
		nodetest.Settle(5 * time.Second)
		rm := must(recipient.Node.RemovedKeyspaces(ctx, "ks"))[0]
		for _, bad := range []client.RemovedKeyspace{{Name: "../ks", Mode: rm.Mode}, {Name: "ks", Mode: "../eventual"}} {
			bad.At, bad.Until = rm.At, rm.At.Add(time.Second)
			if err := node.TakeRemoved(ctx, recipient.Node, bad, other.Name(), 1); !errors.Is(err, client.ErrBadRequest) {
				t.Errorf("taking %s, %s: got %v", bad.Name, bad.Mode, err)
			}
		}
		nodetest.Settle(2 * time.Second) // until those records have expired
		if err := node.TakeRemoved(ctx, recipient.Node, rm, other.Name(), 100); err != nil {
			t.Fatal(err)
		}
		other.Stop()
		if err := node.TakeRemoved(within(t, time.Second), recipient.Node, rm, other.Name(), 200); err == nil {
			t.Error("took a copy from a node that is down")
		}
		if files := must(filepath.Glob(filepath.Join(recipient.Disk.Dir, "removed", "*#0"))); len(files) != 1 || !strings.Contains(files[0], "#100#") {
			t.Errorf("got the copies %v", files)
		}
		must(recipient.Node.RestoreKeyspace(ctx, "ks", nil))
	})
}

func TestHiddenKeyspaceIsNoStub(t *testing.T) {
	for _, remover := range []string{"0.5", "current"} {
		t.Run(remover, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				ctx, m := t.Context(), cluster.Form(nodetest.Shape{Servers: 1})[0]
				mustPut(t, open(t, m, "ks"), "a", "stale", nil)
				shadow := &client.Call{Op: client.OpStartEpoch, Keyspace: "ks", Spec: &client.KeyspaceSpec{Name: "ks", Mode: client.StrongMode}, Epoch: &client.EpochOptions{Shadow: true}}
				must(node.CallerOf(m.Node).Call(ctx, shadow))
				mustPut(t, open(t, m, "ks"), "a", "good", nil)
				if remover == "current" {
					mustRemove(t, m.Node, "ks")
				} else if err := node.RemoveAsVersion05(ctx, m.Node, "ks"); err != nil {
					t.Fatal(err)
				}
				if _, err := m.Node.RestoreKeyspace(ctx, "ks", &node.RestoreOptions{Wins: node.WinsMissing}); !errors.Is(err, client.ErrConflict) {
					t.Errorf("got %v, want a refusal", err)
				}
			})
		})
	}
}

func TestHistoryOfRemovedKeyspaceExpiresAfterRestart(t *testing.T) {
	forEachKind(t, nodetest.Shape{Servers: 1}, func(t *testing.T, all []*nodetest.Machine, _ bool) {
		m, ks := all[0], open(t, all[0], "ks")
		mustPut(t, ks, "key", erasedSecret, nil)
		must(m.Node.ChangeSettings(t.Context(), "ks", client.SettingsChange{History: new("10m")}))
		nodetest.Settle(5 * time.Second)
		mustPut(t, ks, "key", "public", nil)
		nodetest.Settle(8 * time.Minute)
		mustRemove(t, m.Node, "ks")
		nodetest.Settle(10 * time.Second)
		m.Restart()
		inHistory := func() bool {
			return slices.ContainsFunc(filesWithSecret(m), func(path string) bool { return strings.Contains(path, "history/") })
		}
		if !inHistory() {
			t.Fatal("the history lacks the old value")
		}
		nodetest.Settle(5 * time.Minute)
		if inHistory() {
			t.Error("the history has a value that is older than its period")
		}
	})
}
