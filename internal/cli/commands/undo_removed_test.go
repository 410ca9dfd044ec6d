package commands

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

func TestUndoReachesBackBeyondRemoval(t *testing.T) {
	inBothModes(t, func(t *testing.T, server, agent shell, _ bool) {
		server.do("put ks/a good", "put ks/c good", "put ks/d good")
		early := pause()
		agent.do("put ks/b bad", "del ks/c")
		beforeRemoval := pause()
		server.do("keyspace rm ks", "keyspace restore ks", "put ks/d new", "put ks/e new")
		pause()

		agent.expect("keyspace info ks", codeOK, "back to the creation of the keyspace")
		agent.expect("undo ks --deletes --since "+early, codeOK, "1 put, 0 deleted, 0 equal, 0 skipped")
		agent.do(suggestedUndo(t, agent.expect("history ks --since "+early, codeOK, `\(removal\)`).stderr, "1 put of b"))
		server.values("a=good c=good d=new e=new")
		agent.do("keyspace rollback ks --to " + beforeRemoval)
		server.values("a=good b=bad d=good")
		agent.do("undo ks --since " + early)
		server.values("a=good c=good d=good")
	})
}

// A node's first add has the same ID in both keyspaces. If the repair recorded the old add as seen, it would hide the node's next ones.
func TestCounterGrowsAfterRepairBeyondRemoval(t *testing.T) {
	for _, repair := range []string{"keyspace rollback ks --to ", "undo ks --since "} {
		for _, wins := range []string{"missing", "backup"} {
			t.Run(repair+wins, func(t *testing.T) {
				runTestbed(t, func(t *testing.T, bed *testbed) {
					all := bed.cluster.Form(nodetest.Shape{Agents: 2})
					operator, writer := shell{bed, all[0]}, shell{bed, all[1]}
					writer.do("counter add ks/n 100")
					since := pause()
					operator.do("keyspace rm ks")
					pause()
					writer.do("counter add ks/n 1")
					pause()
					operator.do("keyspace restore ks --yes --wins " + wins)
					pause()
					writer.do("counter add ks/n 1")
					pause()
					operator.do(repair + since)
					pause()
					writer.expect("counter get ks/n", codeOK, "^100\n")
					writer.do("counter add ks/n 5")
					writer.expect("counter get ks/n", codeOK, "^105\n")
				})
			})
		}
	}
}

// The selected changes start after the removal, so a merge that stopped there would count from zero instead of 100.
func TestMergeSkipsCounterWithValueBeforeRemoval(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := shell{bed, bed.cluster.Form(nodetest.Shape{Agents: 1})[0]}
		s.do("counter add ks/n 100")
		period := " --since " + pause()
		s.do("keyspace rm ks")
		pause()
		s.do("counter add ks/n 1", "keyspace restore ks --wins missing")
		pause()
		s.do("counter add ks/n 10")
		period += " --until " + pause()
		s.do("counter add ks/n 5")
		s.expect("undo ks --merge"+period, codeOK, `skip +n `)
		s.expect("counter get ks/n", codeOK, "^16\n")
	})
}

func TestMergeOfCounterDeletedBeforeRemoval(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 2})
		good, bad := shell{bed, all[0]}, shell{bed, all[1]}
		good.do("put ks/other v")
		since := pause()
		good.do("counter add ks/n 100", "del ks/n", "keyspace rm ks", "keyspace restore ks")
		pause()
		bad.do("counter add ks/n 10")
		pause()
		good.do("counter add ks/n 5", "undo ks --merge --node a2 --since "+since)
		good.expect("counter get ks/n", codeOK, "^5\n")
	})
}

// The expiry of a replaced value names that value's dot, which the restore uses again.
func TestUndoBeyondRemovalIgnoresOrphanedExpiry(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 2})
		s, other := shell{bed, all[0]}, shell{bed, all[1]}
		s.do("put ks/k first")
		pause()
		bed.cutOff("a2", "a1")
		other.do("expire ks/k 1h")
		s.do("put ks/k good")
		bed.cluster.Net.Heal()
		nodetest.Settle(time.Second) // too brief for a2 to collect its expiry
		bed.cutOff("a2", "a1")
		since := pause()
		s.do("put ks/k bad")
		bed.cluster.Net.Heal()
		nodetest.Settle(20 * time.Second)
		s.do("keyspace rm ks", "keyspace restore ks")
		pause()
		s.do("undo ks --since " + since)
		s.values("k=good")
	})
}

// A restore also writes values that the removal has not removed. They do not cancel out.
func TestUndoBeyondRemovalKeepsOtherWritesOfRestore(t *testing.T) {
	inBothModes(t, func(t *testing.T, server, agent shell, _ bool) {
		server.do("put ks/a good", "put ks/b good")
		period := " --since " + pause()
		server.do("put ks/a bad", "put ks/b bad")
		period += " --until " + pause()
		server.do("keyspace rm ks")
		pause()
		agent.do("put ks/a fresh")
		pause()
		server.do("keyspace restore ks --wins missing")
		pause()
		// The exit code depends on whether a strong keyspace's history has started before the stub's keys were moved.
		if r := server.bed.at(server.m, strings.Fields("undo ks"+period)...).run(); !regexp.MustCompile(`skip +a `).MatchString(r.stdout) {
			t.Errorf("got %+v, want a skipped", r)
		}
		server.values("a=fresh b=good")
	})
	removeWhileCutOff(t, func(t *testing.T, remover, _ shell, heal func()) {
		heal()
		nodetest.Settle(30 * time.Second)
		remover.do("keyspace restore ks")
		pause()
		remover.expect("undo ks --since 1h", codeOK, `(?s)skip +changed .*skip +n .*skip +new `)
		remover.expect("counter get ks/n", codeOK, "^111\n")
		remover.expect("get ks/changed", codeOK, "^late")
	})
}

func TestUndoBeyondRemovalKeepsLateDelete(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 2})
		s, edge := shell{bed, all[0]}, shell{bed, all[1]}
		s.do("put ks/a good", "put ks/b good")
		period := " --since " + pause() + "@a1"
		s.do("put ks/a bad --ttl 3m", "put ks/b bad")
		period += " --until " + pause()
		bed.cutOff("a2", "a1")
		edge.do("del ks/a")
		s.do("keyspace rm ks")
		bed.cluster.Net.Heal()
		nodetest.Settle(time.Minute)
		s.do("keyspace restore ks")
		nodetest.Settle(5 * time.Minute)
		s.expect("undo ks"+period, codeOK, `skip +a `)
		s.values("b=good")
	})
}

// Only the last removal is crossed, and the keys of the restore before it stay.
func TestUndoStopsAtEarlierRemoval(t *testing.T) {
	inBothModes(t, func(t *testing.T, server, agent shell, _ bool) {
		server.do("put ks/a good")
		early := pause()
		server.do("keyspace rm ks", "keyspace restore ks")
		nodetest.Settle(10 * time.Second)
		between := pause()
		server.do("put ks/a bad", "keyspace rm ks", "keyspace restore ks")
		pause()
		agent.expect("keyspace rollback ks --to "+early, codeError, "cannot undo the changes before that; 'meshkv export ks --at")
		agent.expect("undo ks --since "+early, codeError, `(?s)skip +a .*may have been restored.*incomplete`)
		server.values("a=bad")
		agent.expect("keyspace info ks", codeOK, "back, to .*, when an earlier restore had ended")
		agent.do("undo ks --since " + between)
		server.values("a=good")
	})
}

// randomWrite returns a command for the keyspace KS. A key of an eventual keyspace changes its type now and then.
func randomWrite(rng *rand.Rand, strong bool) string {
	key, n := rng.IntN(5), rng.IntN(3)+1
	kind := key
	if rng.IntN(6) == 0 {
		kind = rng.IntN(8)
	}
	switch {
	case kind > 5 || strong && n == 1:
		return fmt.Sprintf("del KS/k%d", key)
	case kind == 0 || strong:
		return fmt.Sprintf("put KS/k%d v%d", key, rng.Int())
	case kind == 1:
		return fmt.Sprintf("counter add KS/k%d %d", key, n)
	case kind == 2:
		return fmt.Sprintf("set %s KS/k%d e%d", []string{"add", "add", "rm"}[rng.IntN(3)], key, n)
	case kind == 3:
		return fmt.Sprintf("map put KS/k%d f%d v%d", key, n, rng.Int())
	case kind == 4:
		return fmt.Sprintf("flag %s KS/k%d", []string{"enable", "disable"}[n%2], key)
	}
	return fmt.Sprintf("expire KS/k%d %dh", key, n)
}

// A repair has the same result as in a twin keyspace that was never removed.
func TestRemovalAndRestoreCancelOut(t *testing.T) {
	seed := tier.Seed(t)
	for round := range uint64(6) {
		inBothModes(t, func(t *testing.T, server, _ shell, strong bool) {
			rng := rand.New(rand.NewPCG(seed, round)) // the subtests run in parallel
			if strong {
				server.bed.cluster.CreateStrong("twin", 1)
			}
			run := func(command string) (results [2]result) {
				nodetest.Settle(10 * time.Millisecond)
				for i, name := range []string{"ks", "twin"} {
					results[i] = server.bed.at(server.m, strings.Fields(strings.Replace(command, "KS", name, 1))...).run()
				}
				t.Log(command)
				if results[0].code == codeUsage {
					t.Fatal(results[0].stderr)
				}
				return results
			}
			run("put KS/first 1")
			var times []string
			for phase := range 5 {
				if phase == 3 {
					server.do("keyspace rm ks", "keyspace restore ks")
					nodetest.Settle(10 * time.Second)
				}
				for range rng.IntN(8) {
					run(randomWrite(rng, strong))
				}
				times = append(times, pause())
			}
			since := times[rng.IntN(2)]
			repair := run([]string{
				"undo KS --since " + since, "undo KS --deletes --since " + since, "keyspace rollback KS --to " + since,
				"undo KS --since " + since + " --until " + times[2+rng.IntN(2)],
			}[rng.IntN(4)])
			run("counter add KS/k1 100")
			var contents [2][]string
			for i, r := range run("export KS") {
				lines := strings.Split(regexp.MustCompile(`"expires":"([^:]*):[^"]*"`).ReplaceAllString(r.stdout, "$1"), "\n")
				contents[i] = lines[1 : len(lines)-2]
			}
			if repair[0].code != repair[1].code || !slices.Equal(contents[0], contents[1]) {
				t.Errorf("got %+v and\n%v\nwant %+v and\n%v", repair[0], contents[0], repair[1], contents[1])
			}
		})
	}
}

func TestUndoOfLargeMapBeyondRemoval(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := shell{bed, bed.cluster.Form(nodetest.Shape{Agents: 1})[0]}
		s.do("put ks/a good")
		since, want := pause(), s.exported()
		s.fillMap("bad")
		until := pause()
		s.do("keyspace rm ks", "keyspace restore ks")
		nodetest.Settle(10 * time.Second)
		s.do("map put ks/big later good", "undo ks --since "+since+" --until "+until, "map get ks/big later", "map rm ks/big later")
		if got := s.exported(); got != want {
			t.Errorf("got %.200q, want %q", got, want)
		}
	})
}

func TestHistoryReturnsWithRestoredKeyspace(t *testing.T) {
	inBothModes(t, func(t *testing.T, server, agent shell, strong bool) {
		server.do("put ks/a good", "put ks/secret "+pastSecret)
		early := pause()
		agent.do("put ks/a bad", "put ks/b bad")
		beforeRemoval := pause()
		server.do("keyspace rm ks")
		nodetest.Settle(10 * time.Second)
		server.m.Restart()
		agent.m.Restart()
		nodetest.AwaitReady(t, server.m, agent.m)
		if !strong {
			agent.do("put ks/beat 1")
			pause()
			agent.expect("get ks/a --at "+early, codeError, "history starts at")
		}
		server.do("keyspace restore ks --wins missing")
		pause()
		agent.expect("get ks/a --at "+early, codeOK, "^good")
		agent.expect("get ks/a --at "+beforeRemoval, codeOK, "^bad")
		agent.expect("get ks/b --at "+early, codeNotFound, "")
		agent.expect("export ks --at "+early, codeOK, `(?s)"good".*`+pastSecret)
		agent.expect("history ks --since "+early, codeOK, `good +bad`)

		server.do("del ks/secret", "erase ks/secret --yes")
		agent.expect("get ks/secret --at "+early, codeError, "erased")
		agent.expect("get ks/a --at "+early, codeOK, "^good")
		checkNotOnDisk(t, pastSecret, server, agent)

		server.do("keyspace set ks --history 0", "keyspace set ks --history 1h")
		nodetest.Settle(5 * time.Second)
		agent.expect("get ks/a --at "+early, codeError, "history starts at")
	})
}

func TestEraseReachesHistoryOfRemovedKeyspace(t *testing.T) {
	for _, erase := range []string{"erase ks/a --yes", "keyspace rm ks --erase --yes"} {
		t.Run(erase, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, server, agent shell, _ bool) {
				server.do("put ks/a "+pastSecret, "put ks/a again-"+pastSecret)
				pause()
				server.do("keyspace rm ks")
				nodetest.Settle(10 * time.Second)
				server.do(erase)
				checkNotOnDisk(t, pastSecret, server, agent)
			})
		})
	}
}

const pastSecret = "correct-horse-battery"

func checkNotOnDisk(t *testing.T, value string, all ...shell) {
	t.Helper()
	for _, s := range all {
		for path, data := range s.m.Disk.Snapshot().Files() {
			if bytes.Contains(data, []byte(value)) {
				t.Errorf("%s at %s has the erased value", path, s.m.Name())
			}
		}
	}
}

func TestUndoKeepsRestoreOfRemovedKeyspace(t *testing.T) {
	inBothModes(t, func(t *testing.T, server, agent shell, strong bool) {
		early := pause()
		server.do("put ks/a good")
		pause()
		server.do("keyspace rm ks")
		pause()
		agent.do("put ks/beat 1")
		between := pause()
		server.do("keyspace restore ks --wins missing")
		nodetest.Settle(10 * time.Second)
		agent.do("put ks/b bad")
		pause()

		advice := regexp.MustCompile(`(?m)^  meshkv (undo .*)`).FindAllStringSubmatch(agent.expect("history ks --since "+early, codeOK, "").stderr, -1)
		if len(advice) != 2 {
			t.Errorf("got the advice %q, want only that for the first and the last write", advice)
		}
		for _, command := range advice {
			agent.do(command[1] + " --dry-run")
		}
		code := codeOK
		if strong { // its history starts with the restore
			code = codeError
		}
		agent.expect("undo ks --since "+between, code, `skip +a .*may have been restored`)
		server.values("a=good beat=1")

		restored := pause()
		server.do("import ks " + numberedKeys(t, 2, 1))
		pause()
		agent.expect("undo ks --since "+restored, codeOK, "reverts a restore or an import")
		server.values("a=good beat=1")
	})
}

func TestUndoKeepsUnmarkedRestoreThatWasRepeated(t *testing.T) {
	inBothModes(t, func(t *testing.T, server, agent shell, strong bool) {
		server.do("put ks/a good")
		early := pause()
		server.do("keyspace rm ks")
		if strong {
			server.do("keyspace create ks --mode strong")
		}
		server.do("put ks/a good") // as a restore by version 0.5 writes it
		pause()
		server.do("keyspace restore ks --wins missing")
		nodetest.Settle(10 * time.Second)
		agent.do("put ks/b bad")
		pause()
		agent.expect("undo ks --since "+early, codeOK, "0 put, 1 deleted, 1 equal")
		server.values("a=good")
	})
}

func TestUndoKeepsLateWrites(t *testing.T) {
	removeWhileCutOff(t, func(t *testing.T, remover, _ shell, heal func()) {
		remover.do("keyspace restore ks")
		heal()
		before := pause()
		remover.do("keyspace restore ks --late-writes")
		pause()
		remover.expect("undo ks --since "+before, codeOK, `skip +new .*may have been restored`)
		remover.expect("get ks/new", codeOK, "^late")
	})
}
