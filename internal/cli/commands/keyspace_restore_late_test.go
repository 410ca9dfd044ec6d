package commands

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// removeWhileCutOff runs test after a removal that the last of several agents has missed, along with its writes.
func removeWhileCutOff(t *testing.T, test func(t *testing.T, remover, cutOff shell, heal func())) {
	for name, agents := range map[string]int{"keeper": 2, "other replica": 5} {
		t.Run(name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				all := bed.cluster.Form(nodetest.Shape{Agents: agents})
				remover, cutOff := shell{bed, all[0]}, shell{bed, all[agents-1]}
				remover.do("put ks/changed old", "put ks/deleted old", "put ks/mine old", "put ks/theirs old", "counter add ks/n 1")
				nodetest.AwaitConverged(t, "ks", all...)
				nodetest.Settle(10 * time.Second) // until the initial syncs have ended
				bed.cluster.Net.Isolate(cutOff.m.Name())
				ks, err := cutOff.m.Node.Keyspace(t.Context(), "ks")
				if err != nil {
					t.Fatal(err)
				}
				late := []byte("late")
				for _, c := range []client.Change{
					{Verb: client.VerbPut, Key: "changed", Value: late}, {Verb: client.VerbPut, Key: "mine", Value: late},
					{Verb: client.VerbPut, Key: "new", Value: late}, {Verb: client.VerbDelete, Key: "deleted"}, {Verb: client.VerbCounterAdd, Key: "n", N: 10},
				} {
					if _, err := ks.Update(t.Context(), []client.Change{c}, nil); err != nil {
						t.Fatal(err)
					}
				}
				remover.do("put ks/theirs newer", "counter add ks/n 100", "keyspace rm ks")
				test(t, remover, cutOff, func() {
					bed.cluster.Net.Heal()
					nodetest.Settle(time.Minute)
				})
			})
		})
	}
}

// takeCounter checks the counter ks/n, and deletes it, because shell.values reads only registers.
func (s shell) takeCounter(want string) {
	s.bed.t.Helper()
	s.expect("counter get ks/n", codeOK, "^"+want+"\n")
	s.do("del ks/n")
}

func TestKeyspaceRestoreMergesLateWrites(t *testing.T) {
	removeWhileCutOff(t, func(t *testing.T, remover, cutOff shell, heal func()) {
		heal()
		cutOff.m.Restart()
		nodetest.Settle(30 * time.Second)
		remover.do("erase ks/new --yes", "keyspace restore ks")
		remover.takeCounter("111")
		remover.values("changed=late mine=late theirs=newer")
	})
}

func TestLateWritesArriveAfterRestore(t *testing.T) {
	removeWhileCutOff(t, func(t *testing.T, remover, cutOff shell, heal func()) {
		advice := advisedRestore(t, remover.expect("keyspace restore ks", codeOK, cutOff.m.Name()+" may have writes"))
		remover.do("put ks/changed since", "del ks/theirs")
		heal()
		remover.expect(advice, codeOK, `skipped "changed": it has a late write`)
		remover.takeCounter("111")
		remover.values("changed=since mine=late new=late")

		remover.do("del ks/new", "put ks/deleted old", "put ks/mine old", advice)
		remover.values("changed=since deleted=old mine=old")
	})
}

// A client's add has the same amount as the late one, so the counter only seems to include it.
func TestLateAddIsListedIfValuesMatch(t *testing.T) {
	removeWhileCutOff(t, func(t *testing.T, remover, cutOff shell, heal func()) {
		advice := advisedRestore(t, remover.expect("keyspace restore ks", codeOK, cutOff.m.Name()+" may have writes"))
		remover.do("counter add ks/n 10", "put ks/new late")
		heal()
		if out := remover.expect(advice, codeOK, `skipped "n": it has a late write.* from 101 to 111`).stderr; strings.Contains(out, `skipped "new"`) {
			t.Errorf("got %s, want the equal value not listed", out)
		}
		remover.expect(advice, codeOK, "an earlier restore has merged the same replicas.*--as NAME")
	})
}

func TestRepeatedRestoreDoesNotListMergedAdd(t *testing.T) {
	removeWhileCutOff(t, func(t *testing.T, remover, _ shell, heal func()) {
		heal()
		remover.do("keyspace restore ks")
		for range 2 {
			if out := remover.expect("keyspace restore ks --wins missing", codeOK, "left unchanged").stderr; strings.Contains(out, `skipped "`) {
				t.Errorf("got %s, want no key listed", out)
			}
			remover.do("counter add ks/n 5")
		}
		remover.takeCounter("121")
	})
}

// Clients have reverted late writes by hand, so those keys have the values of the copy again.
func TestRepeatedRestoreKeepsRevertedKeys(t *testing.T) {
	removeWhileCutOff(t, func(t *testing.T, remover, _ shell, heal func()) {
		heal()
		remover.do("keyspace restore ks", "counter add ks/n -- -10", "put ks/mine old", "put ks/deleted old", "del ks/changed", "del ks/new")
		remover.do("keyspace restore ks --wins missing")
		remover.takeCounter("101")
		remover.values("changed=late deleted=old mine=old new=late theirs=newer")
	})
}

// Version 0.5 repeats a restore whichever other nodes are down, and Node.RestoreKeyspace has no AllowStale.
func TestRepeatedRestoreWarnsOfAbsentMergedReplica(t *testing.T) {
	removeWhileCutOff(t, func(t *testing.T, remover, cutOff shell, heal func()) {
		heal()
		remover.do("keyspace restore ks", "del ks/n")
		remover.bed.cluster.Net.Isolate(cutOff.m.Name())
		nodetest.Settle(time.Minute)
		remover.expect("keyspace restore ks", codeConflict, "--wins")
		for _, wins := range []string{"missing", "backup --yes"} {
			out := remover.expect("keyspace restore ks --wins "+wins, codeOK, "adds no late writes.*Start "+cutOff.m.Name()+".*--late-writes.*--as NAME.*--allow-stale").stderr
			if strings.Count(out, "--late-writes'") != 1 {
				t.Errorf("--wins %s: got %s, want that command advised once", wins, out)
			}
		}
		heal()
		remover.do("put ks/mine since", "del ks/deleted", "keyspace restore ks --wins backup --yes")
		remover.takeCounter("111")
		remover.values("changed=late mine=late new=late theirs=newer")
	})
}

// restoreStaleCopy restores ks at a node that has missed the last writes, and then starts the node that has them.
func restoreStaleCopy(t *testing.T, test func(current, stale shell)) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 2})
		current, stale := shell{bed, all[0]}, shell{bed, all[1]}
		current.do("put ks/changed old", "put ks/deleted old")
		nodetest.AwaitConverged(t, "ks", all...)
		stale.m.Stop()
		current.do("put ks/changed new", "del ks/deleted", "keyspace rm ks")
		stale.m.Start()
		nodetest.Settle(time.Minute)
		current.m.Stop()
		nodetest.Settle(time.Minute)
		stale.do("keyspace restore ks --allow-stale")
		stale.values("changed=old deleted=old")
		current.m.Start()
		nodetest.Settle(time.Minute)
		test(current, stale)
	})
}

func TestRepeatedRestoreReplacesStaleCopy(t *testing.T) {
	restoreStaleCopy(t, func(current, _ shell) {
		current.do("keyspace restore ks --wins backup --yes")
		current.values("changed=new")
	})
}

// Only the stale copy has the key, so no restored key replaces the client's.
func TestRepeatedRestoreKeepsNewValueOfStaleKey(t *testing.T) {
	restoreStaleCopy(t, func(current, _ shell) {
		current.expect("keyspace restore ks --wins backup --dry-run", codeOK, " 1 deleted")
		current.do("put ks/deleted since")
		current.expect("keyspace restore ks --wins backup --dry-run", codeOK, `(?s)1 key would be put, 1 equal.*skipped "deleted"`)
		current.expect("keyspace restore ks --wins backup --yes", codeOK, `skipped "deleted"`)
		current.values("changed=new deleted=since")
	})
}

func TestRestoreKeepsNewValueOfKeyWithLateDelete(t *testing.T) {
	removeWhileCutOff(t, func(t *testing.T, remover, _ shell, heal func()) {
		heal()
		remover.do("put ks/deleted since", "keyspace restore ks --wins backup --yes")
		remover.takeCounter("111")
		remover.values("changed=late deleted=since mine=late new=late theirs=newer")
	})
}

// The late delete leaves a difference to add only if the counter has had the copy's value.
func TestAdviceForCounterWithLateDelete(t *testing.T) {
	for name, tc := range map[string]struct{ earlier, wins, advice, want string }{
		"recreated, backup wins":  {"keyspace ls", "backup", "to compare", "3"},
		"recreated, missing wins": {"keyspace ls", "missing", "to compare", "3"},
		"restored":                {"keyspace restore ks", "backup", "from 5 to 0", "8"},
	} {
		t.Run(name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				all := bed.cluster.Form(nodetest.Shape{Agents: 2})
				remover, cutOff := shell{bed, all[0]}, shell{bed, all[1]}
				remover.do("counter add ks/n 5")
				nodetest.AwaitConverged(t, "ks", all...)
				nodetest.Settle(10 * time.Second) // until the initial syncs have ended
				bed.cutOff("a2", "a1")
				nodetest.Settle(time.Minute)
				cutOff.do("del ks/n")
				remover.do("put ks/a v", "put ks/b v", "keyspace rm ks", tc.earlier)
				bed.cluster.Net.Heal()
				nodetest.Settle(time.Minute)
				remover.do("counter add ks/n 3")
				remover.expect("keyspace restore ks --yes --wins "+tc.wins, codeOK, `skipped "n": it has a late write.*`+tc.advice)
				remover.takeCounter(tc.want)
			})
		})
	}
}

// A late write that has expired deletes its key, so the copy's value must not replace the client's.
// A value that has expired since the removal uncovers a concurrent one.
func TestRestoreWithExpiredValuesAndLateWrites(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 2})
		remover, cutOff := shell{bed, all[0]}, shell{bed, all[1]}
		remover.do("put ks/k old")
		nodetest.AwaitConverged(t, "ks", all...)
		nodetest.Settle(10 * time.Second) // until the initial syncs have ended
		bed.cutOff("a2", "a1")
		nodetest.Settle(time.Minute)
		cutOff.do("put ks/k late --ttl 100s", "put ks/concurrent permanent")
		remover.do("put ks/short v --ttl 30s", "put ks/concurrent newer --ttl 30s", "put ks/a v", "keyspace rm ks")
		bed.cluster.Net.Heal()
		nodetest.Settle(2 * time.Minute)
		remover.do("put ks/k since")
		for range 2 {
			remover.expect("keyspace restore ks --wins backup --yes", codeOK, "expired value")
			remover.values("a=v concurrent=permanent k=since")
			remover.do("del ks/concurrent")
		}
	})
}

// Without the stale node, nothing tells the keys that the first restore has written from those of clients.
func TestRepeatedRestoreWithoutStaleCopy(t *testing.T) {
	for name, tc := range map[string]struct{ wins, meanwhile, want string }{
		"kept keys get the late writes":      {"missing", "keyspace ls", "changed=new"},
		"written keys do not get them twice": {"backup", "put ks/changed old", "changed=old deleted=old"},
	} {
		t.Run(name, func(t *testing.T) {
			restoreStaleCopy(t, func(current, stale shell) {
				stale.m.Stop()
				nodetest.Settle(time.Minute)
				current.expect("keyspace restore ks --yes --wins "+tc.wins, codeOK, "adds no late writes")
				current.do(tc.meanwhile)
				stale.m.Start()
				nodetest.Settle(time.Minute)
				current.do("keyspace restore ks --late-writes")
				current.values(tc.want)
			})
		})
	}
}

// The absent replica has a put that is concurrent with the newly found replica's delete.
func TestRepeatedRestoreAppliesNoLateDeleteWithoutMergedReplica(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 3})
		remover, early, late := shell{bed, all[0]}, shell{bed, all[1]}, shell{bed, all[2]}
		remover.do("put ks/k old")
		nodetest.AwaitConverged(t, "ks", all...)
		nodetest.Settle(10 * time.Second) // until the initial syncs have ended
		bed.cutOff("a2", "a1")
		bed.cutOff("a3", "a1", "a2")
		nodetest.Settle(time.Minute)
		early.do("put ks/k concurrent")
		late.do("del ks/k")
		remover.do("put ks/own v", "put ks/own v", "keyspace rm ks")
		bed.cluster.Net.Heal()
		bed.cutOff("a3", "a1", "a2")
		nodetest.Settle(time.Minute)
		remover.do("keyspace restore ks", "del ks/k")
		early.m.Stop()
		bed.cluster.Net.Heal()
		nodetest.Settle(time.Minute)
		remover.do("keyspace restore ks --wins missing")
		remover.values("k=old own=v")
	})
}

// A newly found replica has the writes of the absent one too. Clients have reverted those since the first restore.
func TestRepeatedRestoreDoesNotRepeatWritesOfAbsentReplica(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 3})
		remover, early, late := shell{bed, all[0]}, shell{bed, all[1]}, shell{bed, all[2]}
		remover.do("counter add ks/n 1", "put ks/flag on")
		nodetest.AwaitConverged(t, "ks", all...)
		nodetest.Settle(10 * time.Second) // until the initial syncs have ended
		bed.cutOff("a1", "a2", "a3")
		nodetest.Settle(time.Minute)
		early.do("counter add ks/n 10", "del ks/flag")
		nodetest.Settle(time.Minute)
		bed.cutOff("a3", "a2")
		nodetest.Settle(time.Minute)
		late.do("put ks/other late")
		for range 5 { // so that the remover has the best copy
			remover.do("put ks/own v")
		}
		remover.do("keyspace rm ks")
		bed.cluster.Net.Heal()
		bed.cutOff("a3", "a1", "a2")
		nodetest.Settle(time.Minute)
		remover.do("keyspace restore ks", "put ks/flag on", "counter add ks/n -- -10")
		bed.cluster.Net.Heal()
		early.m.Stop()
		nodetest.Settle(time.Minute)
		remover.expect("keyspace restore ks --wins missing", codeOK, "adds no late writes")
		early.m.Start()
		nodetest.Settle(time.Minute)
		remover.do("keyspace restore ks --late-writes")
		remover.takeCounter("1")
		remover.values("flag=on other=late own=v")
	})
}

// The second restore finds a replica that the first has missed, and keeps the keys of the first.
func TestRepeatedRestoreAddsNewLateWrites(t *testing.T) {
	for name, extra := range map[string]int{"same copy": 0, "newer copy": 5} {
		t.Run(name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				all := bed.cluster.Form(nodetest.Shape{Agents: 3})
				remover, early, late := shell{bed, all[0]}, shell{bed, all[1]}, shell{bed, all[2]}
				remover.do("counter add ks/n 1", "counter add ks/m 1")
				nodetest.AwaitConverged(t, "ks", all...)
				nodetest.Settle(10 * time.Second) // until the initial syncs have ended
				bed.cutOff("a2", "a1")
				bed.cutOff("a3", "a1", "a2")
				nodetest.Settle(time.Minute)
				early.do("counter add ks/n 10", "counter add ks/m 10")
				late.do("counter add ks/n 100", "counter add ks/m 100")
				for i := range extra {
					late.do(fmt.Sprintf("counter add ks/c%d 100", i))
				}
				remover.do("keyspace rm ks")
				bed.cluster.Net.Heal()
				bed.cutOff("a3", "a1", "a2")
				nodetest.Settle(time.Minute)
				remover.do("keyspace restore ks", "counter add ks/m 1000")
				bed.cluster.Net.Heal()
				nodetest.Settle(time.Minute)
				if out := remover.expect("keyspace restore ks --wins missing", codeOK, `skipped "m": .* from 11 to 111`).stderr; strings.Count(out, `skipped "`) != 1 {
					t.Errorf("got %s, want one key listed", out)
				}
				for i := range extra {
					remover.expect(fmt.Sprint("counter get ks/c", i), codeOK, "^100\n")
				}
				remover.takeCounter("111")
			})
		})
	}
}

func TestLateWritesOfEarlierRemoval(t *testing.T) {
	removeWhileCutOff(t, func(t *testing.T, remover, _ shell, heal func()) {
		remover.do("keyspace restore ks", "keyspace rm ks")
		advice := advisedRestore(t, remover.expect("keyspace restore ks", codeOK, "may have writes"))
		heal()
		remover.do(advisedRestore(t, remover.expect(advice, codeOK, "the first removal that it has missed")))
		remover.takeCounter("111")
		remover.values("changed=late mine=late new=late theirs=newer")
	})
}

// The restore advises adding both the counter's value and its late write, so it must say that the first includes the second.
func TestAdviceForRecreatedCounterWithLateAdd(t *testing.T) {
	removeWhileCutOff(t, func(t *testing.T, remover, _ shell, heal func()) {
		remover.do("counter add ks/n 1", "put ks/mine since")
		heal()
		want := `(?s)skipped "mine": [^\n]*may lack that write.*skipped "n": [^\n]*--as NAME restores includes the difference`
		if strings.HasSuffix(t.Name(), "keeper") { // its copy has the late writes
			want = `skipped "n": it has not reached the saved value`
		}
		remover.expect("keyspace restore ks --wins missing", codeOK, want)
		remover.do("keyspace restore ks --as old")
		remover.expect("counter get old/n", codeOK, "^111\n")
	})
}

// No dry run can list the skipped keys afterwards, because their replicas count as merged.
func TestLateWritesListEverySkippedKey(t *testing.T) {
	removeWhileCutOff(t, func(t *testing.T, remover, cutOff shell, heal func()) {
		const keys = 30
		advice := advisedRestore(t, remover.expect("keyspace restore ks", codeOK, cutOff.m.Name()+" may have writes"))
		ks, err := cutOff.m.Node.Keyspace(t.Context(), "ks")
		if err != nil {
			t.Fatal(err)
		}
		for i := range keys {
			if _, err := ks.Put(t.Context(), fmt.Sprint("both", i), []byte("late"), nil); err != nil {
				t.Fatal(err)
			}
			remover.do(fmt.Sprintf("put ks/both%d since", i))
		}
		heal()
		if out := remover.expect(advice, codeOK, "skipped").stderr; strings.Count(out, `skipped "both`) != keys {
			t.Errorf("got %s, want %d keys listed", out, keys)
		}
	})
}

func TestLeaveHandsOverLateWrites(t *testing.T) {
	removeWhileCutOff(t, func(t *testing.T, remover, cutOff shell, heal func()) {
		heal()
		cutOff.do("leave")
		remover.do("keyspace restore ks")
		remover.takeCounter("111")
		remover.values("changed=late mine=late new=late theirs=newer")
	})
}

// The recipient's own copy has the late writes, and the copy that was restored leaves with its node.
func TestLateWritesAfterRestoringNodeHasLeft(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 2})
		remover, cutOff := shell{bed, all[0]}, shell{bed, all[1]}
		remover.do("put ks/a old")
		nodetest.AwaitConverged(t, "ks", all...)
		nodetest.Settle(10 * time.Second)
		ks, err := cutOff.m.Node.Keyspace(t.Context(), "ks")
		bed.cluster.Net.Isolate(cutOff.m.Name())
		if err == nil {
			_, err = ks.Put(t.Context(), "b", []byte("late"), nil)
		}
		if err != nil {
			t.Fatal(err)
		}
		remover.do("keyspace rm ks", "keyspace restore ks")
		bed.cluster.Net.Heal()
		nodetest.Settle(time.Minute)
		remover.do("leave")
		cutOff.do("keyspace restore ks --late-writes")
		cutOff.values("a=old b=late")
	})
}

func TestLateWritesNeedEveryMergedReplica(t *testing.T) {
	removeWhileCutOff(t, func(t *testing.T, remover, cutOff shell, heal func()) {
		heal()
		remover.do("keyspace restore ks")
		cutOff.m.Stop()
		nodetest.Settle(time.Minute)
		remover.expect("keyspace restore ks --late-writes", codeUnavailable, "(?s)"+cutOff.m.Name()+".*--allow-stale")
		remover.do("keyspace restore ks --late-writes --allow-stale")
	})
}

// A reset removes only the value that its node has seen, even if another node returns to an earlier value.
func TestLateResetSparesConcurrentChange(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 2})
		s, edge := shell{bed, all[0]}, shell{bed, all[1]}
		s.do("put ks/a 1", "keyspace set ks --max-keys 5", "keyspace set ks --max-keys 6")
		nodetest.Settle(10 * time.Second)
		bed.cutOff("a2", "a1")
		edge.do("keyspace set ks --max-keys none")
		s.do("keyspace set ks --max-keys 5", "keyspace rm ks")
		bed.cluster.Net.Heal()
		nodetest.Settle(5 * time.Minute)
		s.do("keyspace restore ks")
		if got, err := s.m.Node.Settings(t.Context(), "ks"); err != nil || got.MaxKeys != 5 {
			t.Errorf("got the settings %+v, %v; want at most 5 keys", got, err)
		}
	})
}

// changeSettingsWhileCutOff runs test after a removal that has missed a reset of one setting, and a change of another.
func changeSettingsWhileCutOff(t *testing.T, test func(s shell, has func(client.KeyspaceSettings))) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 2})
		s, edge := shell{bed, all[0]}, shell{bed, all[1]}
		s.do("put ks/a 1", "keyspace set ks --max-keys 5 --rate 7")
		nodetest.Settle(10 * time.Second)
		bed.cutOff("a2", "a1")
		edge.do("keyspace set ks --max-keys 6", "keyspace set ks --max-keys none --rate none --max-value 50 --history 48h")
		s.do("keyspace set ks --rate 100", "keyspace rm ks")
		bed.cluster.Net.Heal()
		nodetest.Settle(5 * time.Minute)
		test(s, func(want client.KeyspaceSettings) {
			t.Helper()
			if got, err := s.m.Node.Settings(t.Context(), "ks"); err != nil || got != want {
				t.Errorf("got the settings %+v, %v; want %+v", got, err, want)
			}
		})
	})
}

func TestKeyspaceRestoreAppliesLateSettingsOnce(t *testing.T) {
	changeSettingsWhileCutOff(t, func(s shell, has func(client.KeyspaceSettings)) {
		s.expect("keyspace restore ks --dry-run", codeOK, "cut off had changed the settings")
		s.expect("keyspace restore ks", codeOK, "cut off had changed the settings")
		has(client.KeyspaceSettings{Rate: 100, MaxValue: 50, History: "48h"})
		s.do("keyspace restore ks --wins backup")
		has(client.KeyspaceSettings{Rate: 100, MaxValue: 50, History: "48h"})
		s.do("keyspace set ks --max-keys 5 --max-value none", "keyspace restore ks --late-writes")
		has(client.KeyspaceSettings{Rate: 100, MaxKeys: 5, History: "48h"})
	})
}

func TestLateSettingsSpareRecreatedKeyspace(t *testing.T) {
	changeSettingsWhileCutOff(t, func(s shell, has func(client.KeyspaceSettings)) {
		s.do("keyspace create ks", "keyspace set ks --max-keys 5 --rate 100")
		s.expect("keyspace restore ks --wins missing", codeOK, "keeps its current settings")
		has(client.KeyspaceSettings{Rate: 100, MaxKeys: 5})
	})
}
