package commands

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A healedKey is a key that is changed by mistake during a partition. KEY stands for it in the commands.
type healedKey struct {
	name     string
	setup    []string // before the partition, alternately on both sides
	mistakes []string
	good     string // on the other side, after the mistakes
	read     string
	want     string
}

// healedKeys returns a key for each type, and each series of one or two of its mistakes.
func healedKeys() (keys []healedKey) {
	counter := []string{"counter add KEY 100", "counter add KEY 20"}
	for _, kind := range []healedKey{
		{"plain", []string{"put KEY old"}, []string{"put KEY bad", "del KEY", "expire KEY 1h"}, "", "get KEY", "old"},
		{"counter", counter, []string{"counter add KEY 5000", "counter reset KEY", "del KEY", "put KEY bad"}, "", "counter get KEY", "120"},
		{"busy", counter, []string{"counter add KEY 5000", "counter reset KEY", "del KEY"}, "counter add KEY 1", "counter get KEY", "121"},
		{"set", []string{"set add KEY a", "set add KEY b"}, []string{"set add KEY bad", "set rm KEY a", "del KEY"}, "set add KEY c", "set ls KEY", "a b c"},
		{"quiet", []string{"set add KEY a", "set add KEY b"}, []string{"set add KEY a bad", "expire KEY 1h", "del KEY", "put KEY bad"}, "", "set ls KEY", "a b"},
		{"map", []string{"map put KEY f old"}, []string{"map put KEY f bad", "map rm KEY f", "del KEY"}, "map put KEY g new", "map get KEY f", "old"},
		{"flag", []string{"flag enable KEY"}, []string{"flag disable KEY", "del KEY", "put KEY bad"}, "", "flag get KEY", "true"},
	} {
		for i, first := range kind.mistakes {
			for j, second := range append([]string{""}, kind.mistakes...) {
				k := kind
				k.name, k.mistakes = fmt.Sprintf("%s-%d-%d", kind.name, i, j), []string{first, second}
				keys = append(keys, k)
			}
		}
	}
	return keys
}

// run executes a command on the key, and returns the words of its output. A command for another type just fails.
func (k healedKey) run(s shell, command string) string {
	if command == "" {
		return ""
	}
	nodetest.Settle(2 * time.Millisecond)
	args := strings.Fields(strings.ReplaceAll(command, "KEY", "ks/"+k.name) + " -o raw")
	return strings.Join(strings.Fields(s.bed.at(s.m, args...).run().stdout), " ")
}

// rows returns the key's lines in the plan of an undo.
func (k healedKey) rows(r result) string {
	return strings.Join(regexp.MustCompile(`(?m)^\w+ +`+k.name+` .*$`).FindAllString(r.stdout, -1), "\n")
}

// split cuts a1 and a2 off from a3 and a4, for so long that only anti-entropy can reconcile them. The
// history is at a1, a2 and a3.
func (bed *testbed) split() {
	bed.cutOff("a1", "a3", "a4")
	bed.cutOff("a2", "a3", "a4")
	nodetest.Settle(2 * time.Minute)
}

func (bed *testbed) heal(all []*nodetest.Machine) {
	nodetest.Settle(time.Minute)
	bed.cluster.Net.Heal()
	nodetest.Settle(30 * time.Second) // equal contents do not show that every link is back
	nodetest.AwaitConverged(bed.t, "ks", all...)
}

// After a partition, an undo restores each key or leaves it alone and lists it, whichever history it reads.
func TestUndoAfterPartition(t *testing.T) {
	for name, c := range map[string]struct {
		selection string
		bothSides bool // the mistakes alternate between the sides
		listed    bool // the side of the mistakes has no history, so some keys need --late
	}{
		"period":             {selection: "--since SINCE --until UNTIL"},
		"node":               {selection: "--since SINCE --node a1"},
		"node, other side":   {selection: "--since SINCE@a3 --node a1"},
		"no history":         {selection: "--since SINCE@a3 --node a1", listed: true},
		"period, both sides": {selection: "--since SINCE --until UNTIL", bothSides: true},
	} {
		t.Run(name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				shape := nodetest.Shape{Agents: 4}
				if c.listed {
					shape = withoutHistoryAt(4, "a1", "a2")
				}
				all, keys := bed.cluster.Form(shape), healedKeys()
				sides := []shell{{bed, all[0]}, {bed, all[2]}}
				culprit := func(key int) int {
					if c.bothSides {
						return key % 2
					}
					return 0
				}
				for i, k := range keys {
					for j, command := range k.setup {
						k.run(sides[(culprit(i)+j)%2], command)
					}
				}
				nodetest.AwaitConverged(t, "ks", all...)
				bed.split()
				since := pause()
				for i, k := range keys {
					for _, command := range k.mistakes {
						k.run(sides[culprit(i)], command)
					}
				}
				until := pause()
				for i, k := range keys {
					k.run(sides[1-culprit(i)], k.good)
				}
				bed.heal(all)

				s := shell{bed, all[3]}
				var bad []string
				for _, k := range keys {
					bad = append(bad, k.run(s, k.read))
				}
				undo := "undo ks --merge " + strings.NewReplacer("SINCE", since, "UNTIL", until).Replace(c.selection)
				plan := s.expect(undo+" --dry-run", codeOK, "") // only a dry run lists all keys
				s.do(undo)
				nodetest.AwaitConverged(t, "ks", all...)
				for i, k := range keys {
					listed := c.listed && strings.Contains(k.rows(plan), "--late")
					partial := strings.HasPrefix(k.read, "set") // its elements are independent
					if got := k.run(s, k.read); got != k.want && (!listed || got != bad[i] && !partial) {
						t.Errorf("%s is %q, want %q\n%s", k.name, got, k.want, k.rows(plan))
					}
				}
				if noted := strings.Contains(plan.stderr, "may lack values"); noted != c.listed {
					t.Errorf("got a note about the history: %v, want %v\n%s", noted, c.listed, plan.stderr)
				}
				plan = s.expect(undo+" --late --dry-run", codeOK, "")
				s.do(undo + " --late")
				nodetest.AwaitConverged(t, "ks", all...)
				for _, k := range keys {
					if got := k.run(s, k.read); got != k.want {
						t.Errorf("after --late, %s is %q, want %q\n%s", k.name, got, k.want, k.rows(plan))
					}
				}
				s.expect(undo+" --late", codeOK, " 0 put, 0 deleted, .* 0 skipped")
			})
		})
	}
}

// One anti-entropy round brings the writes of several nodes and times, and only some are selected.
func TestUndoSeparatesWritesOfOneRound(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(withoutHistoryAt(4, "a1", "a2"))
		s, good, bad := shell{bed, all[2]}, shell{bed, all[0]}, shell{bed, all[1]}
		s.do("counter add ks/n 100", "set add ks/s a")
		nodetest.AwaitConverged(t, "ks", all...)
		bed.split()
		bad.do("set add ks/s early")
		nodetest.Settle(5 * time.Second)
		since := pause()
		good.do("counter add ks/n 1", "set add ks/s good")
		bad.do("counter add ks/n 5000", "set add ks/s bad")
		bed.heal(all)
		s.expect("undo ks --merge --node a2 --since "+since+"@a3", codeOK, `skip +s .*--late`)
		s.expect("counter get ks/n", codeOK, "^101\n$")
		s.expect("set ls ks/s -o raw", codeOK, "^a\nearly\ngood\n$")
	})
}

// Only the history on the writer's side has the last good value, or knows a key at all.
func TestUndoReadsHistoryOfEachSide(t *testing.T) {
	for name, selections := range map[string][]string{
		"time":    {""},
		"node":    {" --node a1", " --node a3"},
		"deletes": {" --deletes", " --merge"},
	} {
		t.Run(name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				all := bed.cluster.Form(nodetest.Shape{Agents: 4})
				s, sides := shell{bed, all[1]}, map[string]shell{"x": {bed, all[0]}, "y": {bed, all[2]}}
				onBoth := func(commands ...string) {
					for _, command := range commands {
						sides["x"].do(strings.NewReplacer("OWN", "ks/x", "OTHER", "ks/y").Replace(command))
						sides["y"].do(strings.NewReplacer("OWN", "ks/y", "OTHER", "ks/x").Replace(command))
					}
				}
				onBoth("put OWN-put v0", "put OWN-del v0", "put OWN-conflict v0", "counter add OWN-sum 100")
				nodetest.AwaitConverged(t, "ks", all...)
				all[2].SkewClock(300 * time.Millisecond)
				bed.split()
				onBoth("put OWN-put good", "put OWN-new good", "put OTHER-conflict good", "counter add OWN-sum 7")
				nodetest.Settle(5 * time.Second)
				since := pause()
				onBoth("put OWN-put bad", "del OWN-del", "del OWN-new", "put OWN-conflict bad", "counter add OWN-sum 5000")
				bed.heal(all)
				for range 2 {
					for _, selection := range selections {
						s.expect("undo ks --since "+since+selection, codeOK, "also reading the history of")
					}
					nodetest.AwaitConverged(t, "ks", all...)
					for side := range sides {
						for key, want := range map[string]string{"put": "good", "del": "v0", "new": "good", "conflict": "good"} {
							s.expect("get ks/"+side+"-"+key, codeOK, "^"+want+"\n?$")
						}
						s.expect("counter get ks/"+side+"-sum", codeOK, "^107\n$")
					}
				}
			})
		})
	}
}

// In each case, only one of the histories leads to the good value. a3 is alone on its side.
func TestUndoFindsGoodValueInEitherHistory(t *testing.T) {
	skewed := func(skew time.Duration) func(a1, a3 shell, startPeriod func()) {
		return func(_, a3 shell, startPeriod func()) {
			a3.m.SkewClock(skew)
			a3.do("put ks/k good")
			startPeriod()
			a3.do("put ks/k bad1")
			nodetest.Settle(3 * time.Second)
			a3.do("put ks/k bad2")
		}
	}
	for name, c := range map[string]struct {
		before      string // the value before the partition
		partitioned func(a1, a3 shell, startPeriod func())
	}{
		"fast clock": {"v0", skewed(800 * time.Millisecond)},
		"slow clock": {"v0", skewed(-800 * time.Millisecond)},
		"both sides": {"v0", func(a1, a3 shell, startPeriod func()) {
			a3.do("put ks/k good")
			startPeriod()
			a3.do("del ks/k")
			nodetest.Settle(3 * time.Second)
			a1.do("put ks/k bad")
		}},
		"gap": {"good", func(_, a3 shell, startPeriod func()) {
			startPeriod()
			a3.m.Disk.SetFree(200 << 20)
			nodetest.Settle(15 * time.Second)
			a3.do("put ks/k bad1")
			a3.m.Disk.SetFree(1 << 34)
			nodetest.Settle(30 * time.Second)
			a3.do("put ks/k bad2")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				all := bed.cluster.Form(nodetest.Shape{Agents: 3})
				a1, a3 := shell{bed, all[0]}, shell{bed, all[2]}
				a1.do("put ks/k " + c.before)
				nodetest.AwaitConverged(t, "ks", all...)
				bed.cutOff("a3", "a1", "a2")
				nodetest.Settle(2 * time.Minute)
				a1.do("put ks/p 1", "put ks/q 1", "put ks/r 1") // these reach a3 late, so its history is not the first
				nodetest.Settle(10 * time.Second)
				var since string
				c.partitioned(a1, a3, func() {
					nodetest.Settle(300 * time.Millisecond)
					since = time.Now().UTC().Format(time.RFC3339Nano)
					nodetest.Settle(300 * time.Millisecond)
				})
				bed.heal(all)
				a1.expect("undo ks --since "+since, codeOK, "history of node a[12](?s:.*)also reading")
				a1.values("k=good p=1 q=1 r=1")
			})
		})
	}
}

// A node that is cut off starts to keep a history, which lacks the first mistake.
func TestUndoDistrustsNewHistory(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 4})
		s, edge := shell{bed, all[0]}, shell{bed, all[3]}
		s.do("put ks/k good", "put ks/deleted good")
		nodetest.Settle(time.Minute)
		bed.cutOff("a4", "a1", "a2", "a3")
		since := pause()
		edge.do("put ks/k bad1", "del ks/deleted")
		nodetest.Settle(2 * time.Minute)
		edge.do("put ks/k bad2", "put ks/deleted bad")
		bed.heal(all)
		s.expect("undo ks --since "+since, codeOK, "also reading the history of .*a4")
		s.values("deleted=good k=good")
	})
}

// The own history of a1 starts the key with the write of the first undo.
func TestRepeatedUndoKeepsKeyFromOtherHistory(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 4})
		s, other := shell{bed, all[0]}, shell{bed, all[2]}
		s.do("put ks/a 1")
		nodetest.AwaitConverged(t, "ks", all...)
		bed.split()
		other.do("put ks/new good")
		since := pause()
		other.do("del ks/new")
		bed.heal(all)
		r := s.expect("undo ks --since "+since, codeOK, "1 put")
		s.expect("undo ks --since "+since+"@a1", codeOK, "0 put, 0 deleted, 1 equal")
		s.values("a=1 new=good")
		s.do(suggestedUndo(t, r.stderr, "to undo this"))
		s.values("a=1")
	})
}

func TestUndoOfConsulFlagsAfterPartition(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		first := bed.newAgent("host-1")
		at := first.sys.machine.Host.Addr(8500)
		first.withFlags("--server", "--bootstrap-servers", "host-1", "--consul", at).start()
		second := bed.newAgent("host-2", first.bind).start()
		first.awaitAlive(2)
		b := &consulBed{testbed: bed, t: t, api: first.http, consul: at}
		b.write("app/c=1:3")
		b.move(true)
		nodetest.Settle(time.Minute)
		since := b.now()
		b.write("app/c=1:6")
		nodetest.Settle(time.Second)
		bed.cutOff(first.sys.machine.Name(), second.sys.machine.Name())
		nodetest.Settle(2 * time.Minute)
		bed.must("put", "config/x", "2", "--addr", second.http)
		bed.must("put", "config/y", "2", "--addr", first.http)
		bed.cluster.Net.Heal()
		nodetest.Settle(2 * time.Minute)
		b.run("undo consul/app/c --since "+since).expect(t, codeOK, "also reading")
		nodetest.Settle(time.Second)
		b.want("app/c=1:3 app/x=2:0 app/y=2:0")
	})
}

// The borrowed changes fill several segments, and the plan several pages.
func TestUndoOfManyKeysAfterPartition(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 4})
		s := shell{bed, all[1]}
		s.do("put ks/other v")
		nodetest.AwaitConverged(t, "ks", all...)
		bed.split()
		write := func(value string) {
			for side, m := range []*nodetest.Machine{all[0], all[2]} {
				var changes []client.Change
				for i := range 300 {
					changes = append(changes, client.Change{Verb: client.VerbPut, Key: fmt.Sprintf("%03d-%01000d", i, side), Value: []byte(value)})
				}
				for batch := range slices.Chunk(changes, 100) {
					if _, err := client.NewKeyspace(m.Client(nil), "ks").Update(t.Context(), batch, nil); err != nil {
						t.Fatal(err)
					}
				}
			}
		}
		write("good")
		nodetest.Settle(5 * time.Second)
		since := pause()
		write("bad")
		bed.heal(all)
		r := s.expect("undo ks --since "+since, codeOK, "600 put, 0 deleted, 0 equal, 0 skipped")
		s.expect("undo ks --since "+since, codeOK, " 0 put, 0 deleted, 600 equal, 0 skipped")
		if got := strings.Count(s.exported(), `"good"`); got != 600 {
			t.Errorf("%d keys have the good value, want 600", got)
		}
		s.expect(suggestedUndo(t, r.stderr, "to undo this"), codeOK, "600 put, 0 deleted, 0 equal, 0 skipped")
	})
}

// Anti-entropy also removes cells that have no value of their own: a deadline, and the record of an earlier repair.
func TestRepairAfterPartitionRestoresAllCells(t *testing.T) {
	for name, repair := range map[string]string{"undo": "undo ks --late --merge --since SINCE@a3", "rollback": "keyspace rollback ks --to SINCE@a3"} {
		t.Run(name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				all := bed.cluster.Form(nodetest.Shape{Agents: 4})
				culprit, s := shell{bed, all[0]}, shell{bed, all[2]}
				culprit.do("put ks/ttl old", "expire ks/ttl 10h", "counter add ks/n 100")
				before := pause()
				culprit.do("counter add ks/n 5000", "undo ks/n --since "+before)
				nodetest.AwaitConverged(t, "ks", all...)
				bed.split()
				s.do("counter add ks/n 1")
				want, since := s.exported(), pause()
				culprit.do("put ks/ttl bad", "del ks/n")
				bed.heal(all)
				s.expect(strings.ReplaceAll(repair, "SINCE", since), codeOK, "2 put")
				withoutVersions := regexp.MustCompile(`,?"(version|modified|origin)":"[^"]*"`)
				if got, want := withoutVersions.ReplaceAllString(s.exported(), ""), withoutVersions.ReplaceAllString(want, ""); got != want {
					t.Errorf("%s: got\n%s\nwant\n%s", repair, got, want)
				}
			})
		})
	}
}

func TestUndoOfUndoAfterPartition(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 4})
		s, other := shell{bed, all[0]}, shell{bed, all[2]}
		s.do("counter add ks/n 100", "put ks/other v")
		since := pause()
		s.do("counter add ks/n 5000")
		nodetest.AwaitConverged(t, "ks", all...)
		bed.split()
		r := s.expect("undo ks --merge --since "+since, codeOK, "1 put")
		other.do("counter add ks/n 1", "del ks/other")
		bed.heal(all)
		s.expect(suggestedUndo(t, r.stderr, "to undo this"), codeOK, "1 put, 0 deleted, 0 equal, 0 skipped")
		s.expect("counter get ks/n", codeOK, "^5101\n$")
	})
}
