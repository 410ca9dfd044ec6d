package commands

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// writesByType lists the commands that change a key of each type. N stands for a number that no other write has.
var writesByType = [][]string{
	{"put KEY vN", "put KEY vN", "del KEY"},
	{"counter add KEY N", "counter add KEY N", "counter add KEY N", "counter reset KEY", "del KEY"},
	{"set add KEY a", "set add KEY b", "set add KEY eN", "set rm KEY a", "set rm KEY b", "del KEY"},
	{"map put KEY f vN", "map put KEY g vN", "map rm KEY f", "del KEY"},
}

// A randomWriter makes random writes to the keys of some keyspaces.
type randomWriter struct {
	rng    *rand.Rand
	serial int
	log    map[string][]string // by key
}

const randomKeys = 24

// write makes up to two writes to each key, each at one of the nodes, and in all the keyspaces.
func (w *randomWriter) write(label string, at []shell, keyspaces ...string) {
	for i := range randomKeys {
		for range w.rng.IntN(3) {
			w.serial++
			s, commands, key := at[w.rng.IntN(len(at))], writesByType[i%len(writesByType)], fmt.Sprintf("k%02d", i)
			command := strings.ReplaceAll(commands[w.rng.IntN(len(commands))], "N", fmt.Sprint(w.serial))
			w.log[key] = append(w.log[key], fmt.Sprintf("%s at %s: %s", label, s.m.Name(), command))
			for _, keyspace := range keyspaces {
				s.bed.at(s.m, strings.Fields(strings.ReplaceAll(command, "KEY", keyspace+"/"+key))...).run() // a key may be missing
			}
			nodetest.Settle(300 * time.Millisecond)
		}
	}
}

// requireEqual compares the keyspace "ks" with "model".
func (w *randomWriter) requireEqual(t *testing.T, s shell, output string) {
	t.Helper()
	for i := range randomKeys {
		key, read := fmt.Sprintf("k%02d", i), []string{"get", "counter get", "set ls", "map get"}[i%len(writesByType)]
		value := func(keyspace string) string {
			v := s.bed.at(s.m, strings.Fields(read+" -o raw "+keyspace+"/"+key)...).run().stdout
			if v = strings.Join(strings.Fields(v), " "); v == "0" || v == "{}" { // empty, like a missing key
				return ""
			}
			return v
		}
		if got, want := value("ks"), value("model"); got != want {
			rows := regexp.MustCompile(`(?m)^.* `+key+` .*$`).FindAllString(output, -1)
			t.Errorf("%s is %q, want %q\n%s", key, got, want, strings.Join(slices.Concat(w.log[key], rows), "\n"))
		}
	}
}

// The model is a keyspace that gets only the good writes. Both sides of a partition make good writes and then
// mistakes, to the same keys.
func TestUndoAfterPartitionMatchesModel(t *testing.T) {
	for seed := range uint64(tier.Short(3, 40)) {
		t.Run(fmt.Sprint("seed-", seed), func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				all := bed.cluster.Form(nodetest.Shape{Agents: 4})
				var nodes []shell
				for _, m := range all {
					nodes = append(nodes, shell{bed, m})
				}
				w := randomWriter{rng: rand.New(rand.NewPCG(seed, 0)), log: make(map[string][]string)}
				w.write("early", nodes, "ks", "model")
				nodetest.AwaitConverged(t, "ks", all...)
				if seed%3 == 0 { // both sides have a keeper from the start, and the ops may still be queued at the heal
					bed.cutOff("a1", "a3", "a4")
					bed.cutOff("a2", "a3", "a4")
				} else {
					bed.split()
				}
				w.write("good", nodes, "ks", "model")
				since := pause()
				w.write("bad", nodes, "ks")
				bed.heal(all)
				if seed%2 == 0 {
					w.write("bad after the heal", nodes, "ks")
				}
				s := nodes[w.rng.IntN(len(nodes))]
				if seed%4 == 1 {
					since += "@" + all[w.rng.IntN(3)].Name()
				}
				plan := s.expect("undo ks --dry-run --since "+since, codeOK, " 0 skipped")
				for range 2 {
					s.do("undo ks --since " + since)
					nodetest.AwaitConverged(t, "ks", all...)
					w.requireEqual(t, s, plan.stdout)
				}
			})
		})
	}
}

// The list of changes separates the writes that one round has delivered, so its commands select only one burst.
func TestHistorySuggestsUndoAfterPartition(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 4})
		s, writer := shell{bed, all[0]}, shell{bed, all[2]}
		s.do("put ks/a v0", "put ks/b v0", "put ks/c v0")
		nodetest.AwaitConverged(t, "ks", all...)
		writer.m.SkewClock(-700 * time.Millisecond)
		bed.split()
		writer.do("put ks/a good", "put ks/new good", "del ks/c")
		nodetest.Settle(5 * time.Second)
		writer.do("put ks/a bad", "put ks/b bad", "put ks/new bad")
		bed.heal(all)
		r := s.expect("history ks --since 1h@a1", codeOK, `(?s)a +a3 +good +bad.*c +a3 +v0 +.none.*a +a3 +v0 +good.*also reading`)
		s.expect(suggestedUndo(t, r.stderr, "3 puts"), codeOK, "3 put, 0 deleted, 0 equal, 0 skipped")
		s.values("a=good b=v0 new=good")
		s.expect("history ks --since 1h@a1 --limit 4", codeOK, "more changes")
		if arrivals := s.expect("history ks/new --since 1h@a1 -o json", codeOK, "").stdout; strings.Count(arrivals, "\n") != 2 {
			t.Errorf("want the arrival and the undo, got\n%s", arrivals)
		}
	})
}

// Undoing a put does not bring back the value that a concurrent, unselected delete has removed.
func TestUndoKeepsConcurrentDelete(t *testing.T) {
	for _, keeper := range []string{"a1", "a3"} {
		t.Run(keeper, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				all := bed.cluster.Form(nodetest.Shape{Agents: 4})
				bad, good := shell{bed, all[0]}, shell{bed, all[2]}
				bad.do("put ks/before v0", "put ks/after v0", "put ks/other v0")
				nodetest.AwaitConverged(t, "ks", all...)
				bed.split()
				since := pause()
				good.do("del ks/before")
				bad.do("put ks/before bad", "put ks/after bad")
				good.do("del ks/after")
				bed.heal(all)
				bad.expect("undo ks --node a1 --since "+since+"@"+keeper, codeOK, "0 put, 2 deleted")
				bad.values("other=v0")
			})
		})
	}
}

func TestUndoOfLargeMapAfterPartition(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 4})
		s, writer := shell{bed, all[0]}, shell{bed, all[2]}
		s.do("put ks/other v")
		nodetest.AwaitConverged(t, "ks", all...)
		bed.split()
		writer.fillMap("good")
		want, since := writer.exported(), pause()
		writer.do("del ks/big", "map put ks/big bad 1")
		bed.heal(all)
		s.expect("undo ks --since "+since+"@a1", codeOK, "1 put, 0 deleted, 0 equal, 0 skipped")
		withoutVersions := regexp.MustCompile(`,?"(version|modified|origin)":"[^"]*"`)
		if withoutVersions.ReplaceAllString(s.exported(), "") != withoutVersions.ReplaceAllString(want, "") {
			t.Error("the map differs from that before the mistake")
		}
	})
}

// A lender's records keep the times of its wrong clock.
func TestUndoAfterClockCorrection(t *testing.T) {
	run := func(name string, test func(t *testing.T, bed *testbed, all []*nodetest.Machine, s, writer shell)) {
		t.Run(name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				all := bed.cluster.Form(nodetest.Shape{Agents: 4})
				s := shell{bed, all[0]}
				s.do("put ks/k v0", "put ks/x v0")
				nodetest.AwaitConverged(t, "ks", all...)
				test(t, bed, all, s, shell{bed, all[2]})
			})
		})
	}
	slow := func(partition bool, advice string) func(*testing.T, *testbed, []*nodetest.Machine, shell, shell) {
		return func(_ *testing.T, bed *testbed, all []*nodetest.Machine, s, writer shell) {
			if partition {
				bed.split()
			}
			writer.m.SkewClock(-20 * time.Second)
			undo := "undo ks --since " + pause() + "@a1"
			writer.do("put ks/k bad")
			nodetest.Settle(5 * time.Second)
			if partition {
				bed.heal(all)
			}
			writer.m.SkewClock(0)
			s.expect(undo, codeOK, advice)
			s.do(undo + " --late")
			s.values("k=v0 x=v0")
		}
	}
	run("slow", slow(false, `skip +k .*--late`))
	run("slow in a partition", slow(true, "if a clock was wrong, --late"))
	run("fast", func(t *testing.T, bed *testbed, all []*nodetest.Machine, s, writer shell) {
		bed.split()
		writer.m.SkewClock(50 * time.Second)
		writer.do("put ks/k good")
		bed.cluster.Net.Heal()
		nodetest.AwaitConverged(t, "ks", all...)
		nodetest.Settle(2 * time.Second)
		writer.m.SkewClock(0)
		since := pause()
		nodetest.Settle(time.Minute)
		bed.split()
		writer.do("put ks/x bad")
		bed.heal(all)
		s.do("undo ks --since " + since + "@a1")
		s.values("k=good x=v0")
	})
}

// The good deletes are in an older segment than the period.
func TestUndoKeepsDeleteFromEarlyInPartition(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 4})
		good, bad := shell{bed, all[2]}, shell{bed, all[0]}
		good.do("put ks/k v0", "set add ks/kset admin revoked")
		nodetest.AwaitConverged(t, "ks", all...)
		bed.split()
		good.do("del ks/k", "set rm ks/kset revoked")
		for _, s := range []shell{good, bad} {
			for range 45 {
				s.do("put ks/filler-" + s.m.Name() + " " + strings.Repeat("x", 60<<10))
				nodetest.Settle(time.Second)
			}
		}
		nodetest.Settle(10 * time.Second)
		since := pause()
		bad.do("put ks/k bad", "del ks/kset")
		bed.heal(all)
		good.do("undo ks/k --since " + since + "@a3")
		good.expect("ls ks/k -o raw", codeOK, "^kset\n$")
		good.expect("set ls ks/kset -o raw", codeOK, "^admin\n$")
	})
}

func TestRepeatedUndoWithoutLender(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 3})
		s, writer := shell{bed, all[0]}, shell{bed, all[2]}
		s.do("put ks/k v0")
		nodetest.AwaitConverged(t, "ks", all...)
		bed.cutOff("a3", "a1", "a2")
		nodetest.Settle(2 * time.Minute)
		writer.do("put ks/k good", "put ks/new good")
		undo := "undo ks --since " + pause()
		writer.do("put ks/k bad", "del ks/new")
		bed.heal(all)
		s.do(undo)
		writer.m.Stop()
		nodetest.Settle(time.Minute)
		s.expect(undo, codeOK, `(?s)skip +k .*an earlier undo.*skip +new .*an earlier undo`)
		s.values("k=good new=good")
		s.expect(undo+" --late", codeOK, "1 put, 1 deleted")
	})
}

// The bad write arrives as a late op, which hides the missed value as anti-entropy would.
func TestRepeatedUndoAfterLateOp(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 3})
		s, writer := shell{bed, all[0]}, shell{bed, all[2]}
		s.do("put ks/k v0")
		nodetest.AwaitConverged(t, "ks", all...)
		bed.cutOff("a3", "a1", "a2")
		writer.m.Restart() // a node that has not synced yet pushes its first ops on every link
		nodetest.Settle(2 * time.Minute)
		writer.do("put ks/k good")
		nodetest.Settle(2 * time.Minute) // the op expires
		undo := "undo ks --since " + pause()
		writer.do("put ks/k bad")
		nodetest.Settle(5 * time.Second)
		bed.cluster.Net.Heal()
		bed.cutOff("a3", "a2") // otherwise a1 may get the write from a2, by anti-entropy
		nodetest.Settle(30 * time.Second)
		bed.heal(all)
		s.do(undo)
		writer.m.Stop()
		nodetest.Settle(time.Minute)
		s.expect(undo, codeOK, `skip +k .*an earlier undo`)
		s.values("k=good")
	})
}

// One side deletes by mistake what the other deletes on purpose.
func TestUndoOfOneOfTwoDeletes(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 4})
		bad, good := shell{bed, all[0]}, shell{bed, all[2]}
		bad.do("put ks/before v", "put ks/after v", "put ks/other v", "set add ks/set before after other")
		nodetest.AwaitConverged(t, "ks", all...)
		bed.split()
		since := pause()
		good.do("del ks/before", "set rm ks/set before")
		bad.do("del --prefix ks/ --yes")
		good.do("del ks/after", "set rm ks/set after")
		bed.heal(all)
		for _, keeper := range []string{"a3", "a1"} {
			bad.expect("history ks/after --since "+since+"@"+keeper, codeOK, `(?s)after +a3 +v +.none.*after +a1 +v +.none`)
			bad.expect("undo ks --dry-run --node a1 --since "+since+"@"+keeper, codeOK, "2 would be put")
		}
		bad.do("undo ks --node a1 --since " + since)
		bad.expect("ls ks -o raw", codeOK, "^other\nset\n$")
		bad.expect("set ls ks/set -o raw", codeOK, "^other\n$")
	})
}

// Each side writes again after its delete of the same value.
func TestUndoOfOneOfTwoDeletesAmongWrites(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 4})
		bad, good := shell{bed, all[0]}, shell{bed, all[2]}
		bad.do("put ks/first v", "put ks/second v", "counter add ks/n 100")
		nodetest.AwaitConverged(t, "ks", all...)
		bed.split()
		since := pause()
		good.do("del ks/first", "put ks/first good", "del ks/first", "del ks/n", "counter add ks/n 5")
		bad.do("del ks/first", "del ks/n", "del ks/second", "put ks/second bad")
		good.do("del ks/second")
		bed.heal(all)
		bad.do("undo ks --merge --node a1 --since " + since)
		bad.expect("ls ks -o raw", codeOK, "^n\n$")
		bad.expect("counter get ks/n", codeOK, "^5\n$")
	})
}

// One side undoes the delete of a counter, and a side without a history restores it from a file.
func TestCounterRestoredWithoutHistory(t *testing.T) {
	for name, shape := range map[string]nodetest.Shape{"not yet": {Agents: 5}, "never": withoutHistoryAt(5, "a4", "a5")} {
		t.Run(name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				all := bed.cluster.Form(shape)
				s, other, file := shell{bed, all[0]}, shell{bed, all[4]}, filepath.Join(t.TempDir(), "backup")
				s.do("counter add ks/n 100", "put ks/a 1", "backup "+file)
				since := pause()
				s.do("del ks/n")
				nodetest.Settle(time.Minute)
				bed.cutOff("a4", "a1", "a2", "a3")
				bed.cutOff("a5", "a1", "a2", "a3")
				nodetest.Settle(11 * time.Second)
				if name == "never" {
					other.do("counter add ks/n 7", "restore "+file+" --keyspaces ks --wins backup")
				} else {
					other.do("restore " + file + " --keyspaces ks --wins missing")
				}
				s.do("undo ks --since "+since, "counter add ks/n 1")
				other.do("counter add ks/n 10")
				bed.heal(all)
				s.expect("counter get ks/n", codeOK, "^111\n$")
			})
		})
	}
}

// The restore of a removed keyspace brings along the mistake of a node that was cut off.
func TestUndoListsLateWriteOfRemovedKeyspace(t *testing.T) {
	removeWhileCutOff(t, func(t *testing.T, remover, _ shell, heal func()) {
		until := pause()
		heal()
		nodetest.Settle(30 * time.Second)
		remover.do("keyspace restore ks")
		nodetest.Settle(10 * time.Second)
		remover.expect("undo ks --dry-run --since 1h --until "+until, codeOK, `skip +changed .*restored`)
	})
}
