package commands

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// cutOff blocks the traffic between a node and its peers. Commands still reach it.
func (bed *testbed) cutOff(node string, peers ...string) {
	for _, peer := range peers {
		bed.cluster.Net.Block(testnet.Route{From: node, To: peer})
		bed.cluster.Net.Block(testnet.Route{From: peer, To: node})
	}
}

func TestUndoMergesLaterAdds(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := shell{bed, bed.cluster.Form(nodetest.Shape{Agents: 1})[0]}
		s.do("counter add ks/views 1000", "set add ks/cart a b", "expire ks/cart 1h")
		undo := "undo ks --deletes --since " + pause()
		s.do("del ks/views", "del ks/cart", "counter add ks/views 1", "set add ks/cart c")
		s.expect(undo, codeOK, `(?s)skip +views .*--merge.*1 put, 0 deleted, 0 equal, 1 skipped`)
		s.expect("export ks", codeOK, `(?s)"a".*"b".*"c".*"key":"cart","expires"`)
		s.expect(undo+" --merge", codeOK, "1 put, 0 deleted, 1 equal, 0 skipped")
		s.do("counter add ks/views 1")
		s.expect(undo+" --merge", codeOK, "0 put, 0 deleted, 2 equal, 0 skipped")
		s.expect("counter get ks/views", codeOK, "^1002\n$")
	})
}

func TestRepeatedMergeAcrossRemoval(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := shell{bed, bed.cluster.Form(nodetest.Shape{Agents: 1})[0]}
		s.do("counter add ks/n 10")
		undo := "undo ks --merge --since " + pause()
		s.do("counter add ks/n 500", "keyspace rm ks --yes", "keyspace restore ks")
		pause()
		s.do(undo, "counter add ks/n 3")
		undo += " --until " + pause() // the period now includes the first undo
		for range 2 {
			s.do(undo)
			s.expect("counter get ks/n", codeOK, "^10\n$")
			pause()
		}
	})
}

func TestSameUndoOnBothSidesOfPartition(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 2})
		sides := []shell{{bed, all[0]}, {bed, all[1]}}
		sides[0].do("counter add ks/n 100")
		nodetest.AwaitConverged(t, "ks", all...)
		since := pause()
		sides[0].do("counter add ks/n 5000")
		nodetest.AwaitConverged(t, "ks", all...)
		bed.cutOff("a2", "a1")
		for _, s := range sides {
			s.expect("undo ks --since "+since, codeOK, "1 put")
		}
		bed.cluster.Net.Heal()
		nodetest.AwaitConverged(t, "ks", all...)
		sides[1].expect("counter get ks/n", codeOK, "^100\n$")
	})
}

func TestDifferentUndosOnBothSidesOfPartition(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 2})
		writer, other := shell{bed, all[0]}, shell{bed, all[1]}
		writer.do("counter add ks/n 100")
		nodetest.AwaitConverged(t, "ks", all...)
		early := pause()
		writer.do("counter add ks/n 5000")
		nodetest.AwaitConverged(t, "ks", all...)
		bed.cutOff("a2", "a1")
		writer.do("counter add ks/n 1")
		late := pause()
		writer.do("counter add ks/n 70")
		writer.expect("undo ks --since "+late, codeOK, "1 put")
		other.expect("undo ks --since "+early, codeOK, "1 put")
		bed.cluster.Net.Heal()
		nodetest.AwaitConverged(t, "ks", all...)
		other.expect("counter get ks/n", codeOK, "^101\n$")
	})
}

// withoutHistoryAt returns a shape in which the given agents have no data directory, and so keep no history.
func withoutHistoryAt(agents int, names ...string) nodetest.Shape {
	return nodetest.Shape{Agents: agents, Configure: func(cfg *node.Config) {
		if slices.Contains(names, cfg.Name) {
			cfg.Durability = node.DurabilityMemory
		}
	}}
}

func TestUndoSkipsLateWrites(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(withoutHistoryAt(3, "a3"))
		s, edge := shell{bed, all[0]}, shell{bed, all[2]}
		s.do("put ks/both old")
		nodetest.AwaitConverged(t, "ks", all...)
		bed.cutOff("a3", "a1", "a2")
		edge.do("put ks/good 1", "put ks/both good")
		nodetest.Settle(2 * time.Second)
		since := " --since " + pause() + "@a1"
		s.do("put ks/bad 1", "put ks/both bad")
		edge.do("put ks/remote bad")
		bed.cluster.Net.Heal()
		nodetest.AwaitConverged(t, "ks", all...)
		until := " --until " + pause()
		s.expect("undo ks"+since+until, codeOK, `(?s)skip +good +1 +\(written before --since.*--late.*1 put, 2 deleted, 0 equal, 2 skipped`)
		s.values("both=good good=1")
		s.expect("undo ks"+since+until+" --late", codeOK, `delete +good`)
	})
}

// A delete has no cell whose timestamp would date it.
func TestUndoSkipsLateDelete(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 2})
		s, edge := shell{bed, all[0]}, shell{bed, all[1]}
		s.do("put ks/gone old")
		nodetest.AwaitConverged(t, "ks", all...)
		bed.cluster.Net.SetDelay(testnet.Route{From: "a2", To: "a1", Traffic: testnet.Streams}, 3*time.Second)
		edge.do("del ks/gone")
		since := " --since " + pause() + "@a1"
		s.do("put ks/bad 1")
		nodetest.Settle(5 * time.Second)
		bed.cluster.Net.Heal()
		s.expect("undo ks"+since, codeOK, `(?s)skip +gone .*--late.*0 put, 1 deleted`)
	})
}

// Anti-entropy does not carry the time of a delete, so the start of its node's absence stands in for it.
func TestUndoSkipsDeleteFromEarlierAbsence(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 5})
		s, edge := shell{bed, all[0]}, shell{bed, all[4]}
		s.do("put ks/gone old")
		nodetest.Settle(time.Minute)
		beforeAbsence := " --since " + pause()
		nodetest.Settle(time.Minute)
		bed.cutOff("a5", "a1", "a2", "a3", "a4")
		edge.do("del ks/gone")
		edge.m.Restart() // so that only anti-entropy delivers the delete
		nodetest.Settle(5 * time.Minute)
		since := " --since " + pause()
		bed.cluster.Net.Heal()
		nodetest.AwaitConverged(t, "ks", all...)
		keepers := 0
		for _, m := range all[:4] {
			at := "@" + m.Name()
			if bed.at(s.m, strings.Fields("history ks"+since+at)...).run().code != codeOK {
				continue
			}
			keepers++
			s.expect("undo ks"+since+at, codeOK, `(?s)skip +gone .*--late.*0 put`)
			s.expect("undo ks --dry-run"+beforeAbsence+at, codeOK, `put +gone`)
			s.expect(suggestedUndo(t, s.expect("history ks"+since+at, codeOK, "").stderr, "delete")+" --dry-run", codeOK, `put +gone`)
		}
		if keepers < 2 {
			t.Errorf("only %d nodes keep the history", keepers)
		}
	})
}

func TestUndoWaitsForSlowKeeperWithMoreHistory(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 2})
		s, returned := shell{bed, all[0]}, shell{bed, all[1]}
		s.do("put ks/a good")
		pause()
		returned.m.Stop()
		since := pause()
		s.do("put ks/a bad")
		returned.m.Start()
		nodetest.AwaitConverged(t, "ks", all...)
		returned.do("history ks --since " + since) // connects, which would time out with the delay
		bed.cluster.Net.SetDelay(testnet.Route{From: "a1", To: "a2", Traffic: testnet.Streams}, 2*time.Second)
		returned.expect("undo ks --dry-run --timeout 1m --since "+since, codeOK, "history of node a1")
	})
}

// The mistakes of a node with a slow clock look like late writes until its skew is known. They are
// listed, and the flag that the list names reverts them.
func TestUndoListsWritesOfSlowClock(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(withoutHistoryAt(2, "a2"))
		s, slow := shell{bed, all[0]}, shell{bed, all[1]}
		s.do("put ks/a old", "put ks/b old")
		nodetest.Settle(time.Minute)
		since := " --since " + pause() + "@a1"
		slow.m.SkewClock(-4 * time.Second)
		slow.do("put ks/a bad", "del ks/b")
		nodetest.Settle(time.Second)
		s.expect("undo ks"+since, codeOK, `(?s)skip +a .*--late.*skip +b .*--late`)
		s.expect("undo ks --late"+since, codeOK, "2 put")
		s.values("a=old b=old")

		nodetest.Settle(3 * time.Minute) // the link measures the skew
		since = " --since " + pause() + "@a1"
		slow.do("put ks/a bad", "del ks/b")
		nodetest.Settle(time.Second)
		s.expect("undo ks"+since, codeOK, "2 put")
	})
}

// The history recognizes the writes of an import by the name of their client.
func TestUndoWarnsOfRevertingImport(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.startSecured("host-1")
		admin := "--addr=" + server.socket()
		token := bed.must("token", "import-x1", "--read", "ks", "--write", "ks", "-o", "raw", admin)
		bed.must("put", "ks/first", "good", admin)
		since := pause()
		bed.must("import", "ks", numberedKeys(t, 2, 1), "--token-file", writeFile(t, token), "--addr", "https://"+server.http)
		pause()
		bed.must("put", "ks/other", "bad", admin)
		r := bed.meshkv("undo", "ks", "--dry-run", "--since", since, admin)
		r.expect(t, codeOK, "3 deleted")
		advice := regexp.MustCompile(`reverts a restore or an import \(2 changes\); to keep it, use --since (\S+)`).FindStringSubmatch(r.stderr)
		if advice == nil {
			t.Fatalf("there is no warning in\n%s", r.stderr)
		}
		bed.meshkv("undo", "ks", "--since", advice[1], admin).expect(t, codeOK, "0 put, 1 deleted")
	})
}
