package commands

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/durable"
	strongprogram "github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// advisedRestore returns the arguments of the last "keyspace restore" that a command has advised.
func advisedRestore(t *testing.T, r result) string {
	t.Helper()
	all := regexp.MustCompile(`'meshkv (keyspace restore [^']*)'`).FindAllStringSubmatch(r.stderr, -1)
	if all == nil {
		t.Fatalf("there is no advice in\n%s", r.stderr)
	}
	return all[len(all)-1][1]
}

// hasHistory checks the history period of the keyspace "ks", which stands for all its settings.
func (s shell) hasHistory(want string) {
	s.bed.t.Helper()
	nodetest.Settle(time.Second)
	info, err := client.NewKeyspace(s.m.Client(nil), "ks").Info(s.bed.t.Context())
	if err != nil || info.Settings.History != want {
		s.bed.t.Errorf("got the settings %+v, %v; want the history %q", info.Settings, err, want)
	}
}

func TestKeyspaceRestoreBesideWriter(t *testing.T) {
	inBothModes(t, func(t *testing.T, server, agent shell, strong bool) {
		server.do("put ks/a old", "put ks/b old", "keyspace set ks --history 3h", "keyspace rm ks")
		nodetest.Settle(time.Second)
		agent.do("put ks/b new", "put ks/beat 1")
		server.expect("keyspace restore ks", codeConflict, "--wins missing")
		server.do("keyspace restore ks --wins missing --dry-run")
		server.values("b=new beat=1")
		for range 2 {
			server.expect("keyspace restore ks --wins missing", codeOK, `"b" keeps the value that was written since`)
			agent.values("a=old b=new beat=1")
			server.hasHistory("3h")
		}
		if agent.m.Node.IsStrong("ks") != strong {
			t.Error("the keyspace has changed its mode")
		}
		if out := server.expect("keyspace ls", codeOK, "").stdout; strings.Contains(out, client.EventualSuffix) {
			t.Errorf("the stub is left:\n%s", out)
		}
		server.expect("keyspace restore ks --wins backup", codeOK, `"b" loses the value`)
		agent.values("a=old b=old beat=1")
	})
}

func TestKeyspaceRestoreKeepsDeliberateSettings(t *testing.T) {
	inBothModes(t, func(t *testing.T, server, agent shell, strong bool) {
		create := "keyspace create ks"
		if strong {
			create += " --mode strong"
		}
		server.do("put ks/a old", "keyspace set ks --history 3h", "keyspace rm ks")
		nodetest.Settle(time.Second)
		agent.do(create)
		server.expect("keyspace restore ks --wins missing", codeOK, "keeps its own settings")
		server.values("a=old")
		server.hasHistory("")
		server.do("del ks/a", "keyspace restore ks") // as in version 0.5, an empty keyspace gets the settings
		server.hasHistory("3h")
		server.do("keyspace set ks --history 2h")
		server.expect("keyspace restore ks --wins missing", codeOK, "keeps its own settings")
		server.hasHistory("2h")
		server.do("keyspace restore ks --wins backup")
		server.hasHistory("3h")
	})
}

func TestKeyspaceRestoreAdvisesOnOtherMode(t *testing.T) {
	inBothModes(t, func(t *testing.T, server, _ shell, strong bool) {
		create := "keyspace create ks --mode strong"
		if strong {
			create = "keyspace create ks"
		}
		server.do("put ks/a old", "keyspace rm ks", create, "put ks/b new")
		refusal := server.expect("keyspace restore ks --wins missing", codeConflict, "meshkv keyspace rm ks")
		server.do("keyspace rm ks")
		server.expect("keyspace restore ks --dry-run", codeOK, "Another one with this name")
		server.do(advisedRestore(t, refusal))
		server.values("a=old")
	})
}

func TestKeyspaceRestoreLeavesCounterInStub(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := shell{bed, bed.cluster.Form(nodetest.Shape{Servers: 1})[0]}
		server.do("keyspace create ks --mode strong", "put ks/a old", "keyspace rm ks", "counter add ks/n 7")
		server.expect("keyspace restore ks --wins missing", codeOK, `skipped "n": .* stays in ks~eventual`)
		server.values("a=old")
		server.expect("counter get ks~eventual/n", codeOK, "7")
	})
}

func TestKeyspaceRestoreOfNXKeys(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		m := bed.cluster.Form(nodetest.Shape{Servers: 1})[0]
		server := shell{bed, m}
		server.do("keyspace create ks --mode strong", "put ks/plain v")
		for _, key := range []string{"erased", "paid"} {
			setNX := strongprogram.Step{Op: strongprogram.OpSet, Key: key, Value: []byte("done"), LockIndex: 1, Expiry: strongprogram.Expiry{Kind: strongprogram.After, Millis: 3600_000}}
			if _, err := m.Node.StrongCall(t.Context(), "ks", &client.StrongCall{Kind: client.CallProgram, Program: &strongprogram.Program{Steps: []strongprogram.Step{setNX}}}); err != nil {
				t.Fatal(err)
			}
		}
		server.do("keyspace rm ks", "erase ks/erased --yes")
		m.Restart()
		nodetest.AwaitReady(t, m)
		asOldCLI, err := m.Client(nil).Call(t.Context(), &client.Call{Op: client.OpReadRemoved, Keyspace: "ks", Key: "strong/1/0"})
		if chunk, _ := asOldCLI.Document.([]byte); err != nil || !strings.Contains(string(chunk), "plain") || strings.Contains(string(chunk), "paid") {
			t.Errorf("version 0.5 would read %q, %v", chunk, err)
		}
		first := server.expect("keyspace restore ks", codeOK, `skipped "paid": .*--nx-keys`)
		server.values("plain=v")
		server.do(advisedRestore(t, first))
		server.values("paid=done plain=v")

		server.do("keyspace rm ks --erase")
		if files, _ := os.ReadDir(filepath.Join(m.Disk.Dir, "removed")); len(files) > 0 {
			t.Errorf("the erasure has left %v", files)
		}
	})
}

func TestKeyspaceRemovePromisesOnlyWhatItKeeps(t *testing.T) {
	inBothModes(t, func(t *testing.T, server, agent shell, _ bool) {
		server.do("put ks/a 1")
		server.m.Disk.SetFree(100 << 20)
		agent.m.Disk.SetFree(100 << 20)
		if out := server.expect("keyspace rm ks", codeOK, "may be irreversible").stderr; strings.Contains(out, "can undo") {
			t.Errorf("got %s", out)
		}
		server.expect("keyspace restore ks", codeUnavailable, "short of disk space")
	})
}

func TestKeyspaceRestoreListsLastWritesToStub(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		m := bed.cluster.Form(nodetest.Shape{Servers: 1})[0]
		server := shell{bed, m}
		server.do("keyspace create ks --mode strong", "put ks/a old", "keyspace rm ks", "put ks/beat 0")
		m.Disk.SetDelay(20 * time.Millisecond)
		var writer sync.WaitGroup
		stub := client.NewKeyspace(m.Client(nil), "ks"+client.EventualSuffix)
		writer.Go(func() {
			for i := range 400 {
				_, _ = stub.Put(t.Context(), "beat", fmt.Append(nil, i), nil) // the restore removes the stub meanwhile
				time.Sleep(5 * time.Millisecond)
			}
		})
		out := server.expect("keyspace restore ks --wins missing", codeOK, `skipped "beat": written while the keys were moved`)
		writer.Wait()
		server.do(strings.Replace(advisedRestore(t, out), "NAME", "stub", 1), "get stub/beat")
	})
}

func TestReservedLockCanBeListedAndReleased(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		m := bed.cluster.Form(nodetest.Shape{Servers: 1})[0]
		server := shell{bed, m}
		acquire := func() error {
			r, err := m.Node.StrongCall(t.Context(), "ks", &client.StrongCall{Kind: client.CallGrant, TTL: time.Hour.Milliseconds()})
			if err == nil {
				_, err = m.Node.StrongCall(t.Context(), "ks", &client.StrongCall{Kind: client.CallAcquire, Name: "job", Session: r.Session, Mode: client.Exclusive, Try: true})
			}
			return err
		}
		server.do("keyspace create ks --mode strong")
		if err := acquire(); err != nil {
			t.Fatal(err)
		}
		server.do("keyspace rm ks", "keyspace create ks --mode strong")
		if err := acquire(); err == nil || !strings.Contains(err.Error(), "meshkv locks release") {
			t.Errorf("got %v", err)
		}
		server.expect("locks ls ks/job", codeOK, "ks/job +reserved .*when the keyspace was removed")
		server.do("locks release ks/job --yes")
		server.expect("locks release ks/job --yes", codeNotFound, "not held")
		if err := acquire(); err != nil {
			t.Error(err)
		}
	})
}

// Removing a keyspace is how a script gets past the refusal to leave with its only replica.
func TestLeaveWithRemovedKeyspaceThatNoNodeCanKeep(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		owner := bed.cluster.Start(node.Config{Name: "owner"})
		other := bed.cluster.Start(node.Config{Name: "other", Join: []string{owner.JoinAddr(false)}, Keyspaces: []string{"else"}})
		nodetest.AwaitReady(t, owner, other)
		s := shell{bed, owner}
		s.do("put ks/a 1", "keyspace rm ks")
		pause()
		s.expect("leave", codeOK, `only copies of removed keyspaces \(ks\)`)
	})
}

func TestLeaveKeepsRemovedKeyspaceWhilePeerIsDown(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 2})
		s := shell{bed, all[0]}
		s.do("put ks/a 1")
		nodetest.AwaitConverged(t, "ks", all...)
		bed.cutOff("a2", "a1")
		nodetest.Settle(time.Minute)
		s.do("put ks/b 1", "keyspace rm ks")
		s.expect("leave", codeUnavailable, "no other node has taken: ks")
	})
}

// The puts of a node that has restarted while cut off move to the next generation, but its deletes cannot.
func TestKeyspaceRestoreKeepsDeleteOfRestartedNode(t *testing.T) {
	testDeleteOfRestartedNode(t, func(_ *nodetest.Machine, heal func()) { heal() })
}

func TestKeyspaceRestoreKeepsDeleteAcrossCrash(t *testing.T) {
	testDeleteOfRestartedNode(t, crashWhileSavingRemoved)
}

func testDeleteOfRestartedNode(t *testing.T, reconnect func(edge *nodetest.Machine, heal func())) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 2})
		s, edge := shell{bed, all[0]}, shell{bed, all[1]}
		s.do("put ks/gone old", "put ks/kept old", "counter add ks/n 1")
		nodetest.Settle(10 * time.Second)
		bed.cutOff("a2", "a1")
		edge.m.Restart()
		edge.do("del ks/gone", "put ks/new late", "counter add ks/n 10")
		s.do("keyspace rm ks")
		reconnect(edge.m, bed.cluster.Net.Heal)
		nodetest.Settle(time.Minute)
		s.do("keyspace restore ks --wins backup")
		s.takeCounter("11")
		s.values("kept=old new=late")
	})
}

// crashWhileSavingRemoved calls trigger, and restarts m with a disk that has no file of a removed keyspace yet.
func crashWhileSavingRemoved(m *nodetest.Machine, trigger func()) {
	release := make(chan struct{})
	unmount := durable.Mount(filepath.Join(m.Disk.Dir, "removed"), func() error { <-release; return nil }, nil)
	trigger()
	nodetest.Settle(time.Minute)
	files := m.Disk.Snapshot()
	close(release)
	unmount()
	m.Crash()
	m.Disk.RollBack(files)
	m.Start()
}

func TestDoctorCountsHistoryFromBeforeRestore(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := shell{bed, bed.cluster.Form(nodetest.Shape{Agents: 1})[0]}
		s.do("put ks/a 1")
		nodetest.Settle(time.Minute)
		s.do("keyspace rm ks", "keyspace restore ks")
		nodetest.Settle(10 * time.Second)
		s.expect("doctor", codeOK, "undo: back to the creation")
	})
}

func TestKeyspaceInfoHasStartOfRemovedHistory(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := shell{bed, bed.cluster.Form(nodetest.Shape{Agents: 1})[0]}
		s.do("put ks/a 1", "keyspace set ks --history 0")
		nodetest.Settle(time.Minute)
		s.do("keyspace set ks --history 1h", "put ks/a 2")
		nodetest.Settle(2 * time.Minute)
		s.do("keyspace rm ks", "keyspace restore ks")
		s.expect("keyspace info ks", codeOK, `undo +2m\d+s back`)
	})
}

func TestKeyspaceRemoveWarnsOfLocksThatItCannotReserve(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Servers: 3})
		shell{bed, all[0]}.do("keyspace create ks --mode strong --voters 1", "keyspace create other --mode strong")
		info, err := all[0].Client(nil).StrongInfo(t.Context(), "ks")
		if err != nil {
			t.Fatal(err)
		}
		var s shell
		for _, m := range all {
			if m.Name() == info.Voters[0].Server {
				m.Stop()
			} else {
				s = shell{bed, m}
			}
		}
		nodetest.Settle(20 * time.Second)
		const warning = "its locks may not be reserved"
		s.expect("keyspace rm ks", codeOK, warning)
		if out := s.expect("keyspace rm other", codeOK, "removed").stderr; strings.Contains(out, warning) {
			t.Errorf("with a leader: got %s", out)
		}
	})
}

// The copy of a keyspace that a fast clock has removed is from the future once the clock is corrected.
func TestKeyspaceRestoreAfterClockCorrection(t *testing.T) {
	for name, tc := range map[string]struct{ meanwhile, restore, target string }{
		"free name":    {"keyspace ls", "keyspace restore ks", "ks"},
		"written name": {"put ks/b new", "keyspace restore ks --wins missing", "ks"},
		"other name":   {"keyspace ls", "keyspace restore ks --as copy", "copy"},
	} {
		t.Run(name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				server := shell{bed, bed.singleServer("s1")}
				server.m.SkewClock(2 * time.Hour)
				server.do("keyspace create ks --mode strong", "put ks/a old")
				last := issueCounters(t, server.m.Node, "ks")
				server.do("keyspace rm ks")
				server.m.SkewClock(0)
				server.do(tc.meanwhile, tc.restore)
				server.expect("get "+tc.target+"/a", codeOK, "old")
				issueCounters(t, server.m.Node, tc.target).mustExceed(t, "restored", last)
			})
		})
	}
}

func TestKeyspaceRestoreChoosesLastRemovalAfterClockCorrection(t *testing.T) {
	for _, mode := range []string{"eventual", "strong"} {
		t.Run(mode, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				server := shell{bed, bed.singleServer("s1")}
				server.m.SkewClock(2 * time.Hour)
				server.do("keyspace create ks --mode "+mode, "put ks/a first", "keyspace rm ks")
				server.m.SkewClock(0)
				server.do("keyspace create ks --mode "+mode, "put ks/a second", "keyspace rm ks", "keyspace restore ks")
				server.values("a=second")
			})
		})
	}
}

// A stale copy does not show which numbers were issued last, so only a clock or a floor can exceed them.
func TestKeyspaceRestoreOfStaleCopyNeedsFloorAfterClockCorrection(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Servers: 3})
		skewClocks := func(d time.Duration) {
			for _, m := range all {
				m.SkewClock(d)
			}
		}
		first, stale := shell{bed, all[0]}, shell{bed, all[2]}
		skewClocks(2 * time.Hour)
		first.do("keyspace create ks --mode strong --own-log", "put ks/a old") // in a shared log, the voter would catch up
		nodetest.AwaitVoters(t, "ks", 3, all...)
		nodetest.Settle(time.Second)
		stale.m.Stop()
		nodetest.Settle(5 * time.Second)
		last := issueCounters(t, first.m.Node, "ks")
		first.do("keyspace rm ks")
		stale.m.Start()
		nodetest.Settle(20 * time.Second)
		skewClocks(0)
		for _, m := range all[:2] {
			m.Stop()
			if err := os.RemoveAll(filepath.Join(m.Disk.Dir, "removed")); err != nil {
				t.Fatal(err)
			}
			m.Start()
		}
		nodetest.Settle(20 * time.Second)
		stale.expect("keyspace restore ks", codeUnavailable, "lacks at least 1 write")
		stale.expect("keyspace restore ks --allow-stale", codeConflict, "behind the time of the backup.* set a floor")
		stale.do(fmt.Sprint("keyspace restore ks --allow-stale --floor ", slices.Max(last[:])))
		stale.values("a=old")
		issueCounters(t, stale.m.Node, "ks").mustExceed(t, "restored", last)
	})
}
