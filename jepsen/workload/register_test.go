//go:build linux

package workload

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

func TestCheckRegister(t *testing.T) {
	put := func(node string, begin, end int, value string) history.Op {
		return okOp(node, putOp, "k", begin, end, registerArgs{Value: value, Durable: true}, nil)
	}
	remove := func(node string, begin int, deleted bool) history.Op {
		return okOp(node, deleteOp, "k", begin, begin+1, registerArgs{Durable: true}, registerResult{Deleted: deleted})
	}
	get := func(node string, begin int, values ...string) history.Op {
		return okOp(node, getOp, "k", begin, begin+1, registerArgs{Durable: true}, registerResult{Values: values})
	}
	in := func(o history.Op, session string) history.Op {
		var a registerArgs
		if err := o.Decode(&a, nil); err != nil {
			t.Fatal(err)
		}
		a.Session, a.Durable = session, false
		o.In = okOp("", "", "", 0, 0, a, nil).In
		return o
	}
	blind := okOp("n2", putOp, "k", 2, 3, registerArgs{Value: "b", Durable: true, Unaware: []string{"a"}}, nil)
	ends := func(values ...string) history.Op {
		return okOp("n1", lastOp, "k", 100, 101, registerArgs{}, registerResult{Values: values})
	}
	runCheckerCases(t, checkRegister, []checkerCase{
		{"there", []history.Op{put("n1", 0, 1, "a"), ends("a")}, nil},
		{"lost", []history.Op{put("n1", 0, 1, "a"), ends()}, []string{"lost"}},
		{"replaced locally", []history.Op{put("n1", 0, 1, "a"), put("n1", 2, 3, "b"), ends("b")}, nil},
		{"replaced locally, then resurrected", []history.Op{put("n1", 0, 1, "a"), put("n1", 2, 3, "b"), ends("b", "a")}, []string{"resurrected"}},
		{"remote put creates a sibling", []history.Op{put("n1", 0, 1, "a"), put("n2", 2, 3, "b"), ends("b", "a")}, nil},
		{"remote put replaces the value", []history.Op{put("n1", 0, 1, "a"), put("n2", 2, 3, "b"), ends("b")}, nil},
		{"concurrent put replaces the value", []history.Op{put("n1", 0, 1, "a"), blind, ends("b")}, []string{"lost"}},
		{"concurrent put creates a sibling", []history.Op{put("n1", 0, 1, "a"), blind, ends("b", "a")}, nil},
		{"earlier put replaces a later one", []history.Op{put("n1", 0, 1, "a"), put("n2", 2, 3, "b"), ends("a")}, []string{"lost"}},
		{"one of two overlapping puts survives", []history.Op{put("n1", 0, 5, "a"), put("n2", 1, 6, "b"), ends("a")}, nil},
		{"neither of two overlapping puts survives", []history.Op{put("n1", 0, 5, "a"), put("n2", 1, 6, "b"), ends()}, []string{"lost"}},
		{"deleted", []history.Op{put("n1", 0, 1, "a"), remove("n2", 2, true), ends()}, nil},
		{"lost after a delete that removed nothing", []history.Op{put("n1", 0, 1, "a"), remove("n2", 2, false), ends()}, []string{"lost"}},
		{"deleted locally, then resurrected", []history.Op{put("n1", 0, 1, "a"), remove("n1", 2, true), ends("a")}, []string{"resurrected"}},
		{"indeterminate delete", []history.Op{put("n1", 0, 1, "a"), withOutcome(history.Unknown, remove("n1", 2, true)), ends()}, nil},
		{"indeterminate delete applied late", []history.Op{withOutcome(history.Unknown, remove("n1", 0, true)), put("n1", 5, 6, "a"), ends()}, nil},
		{"failed put applied", []history.Op{put("n1", 0, 1, "b"), withOutcome(history.Failed, put("n2", 0, 1, "a")), ends("a", "b")}, []string{"invented"}},
		{"stale read of a local write", []history.Op{put("n1", 0, 1, "a"), put("n1", 2, 3, "b"), get("n1", 4, "a"), ends("b")}, []string{"node lost", "node went back"}},
		{"stale read at another node", []history.Op{put("n1", 0, 1, "a"), put("n1", 2, 3, "b"), get("n2", 4, "a"), ends("b")}, nil},
		{"local write temporarily missing", []history.Op{put("n1", 0, 1, "a"), get("n1", 4), ends("a")}, []string{"node lost"}},
		{"session misses its own write", []history.Op{in(put("n1", 0, 1, "a"), "s"), in(get("n2", 4), "s"), ends("a")}, []string{"session lost"}},
		{"another session misses the write", []history.Op{in(put("n1", 0, 1, "a"), "s"), in(get("n2", 4), "r"), ends("a")}, nil},
		{"session does not replace what it read", []history.Op{put("n1", 0, 1, "a"), in(get("n2", 2, "a"), "s"), in(put("n3", 4, 5, "b"), "s"), ends("b", "a")}, []string{"resurrected"}},
		{"non-monotonic session read", []history.Op{put("n1", 0, 1, "a"), in(get("n2", 2, "a"), "s"), in(put("n3", 4, 5, "b"), "s"), in(get("n1", 6, "a"), "s"), ends("b")}, []string{"session lost", "session went back"}},
		{"value returns after a session saw it removed", []history.Op{put("n1", 0, 1, "a"), in(get("n2", 2, "a"), "s"), put("n1", 3, 4, "b"), in(get("n2", 5, "b"), "s"), ends("b", "a")}, []string{"resurrected"}},
		{"value returns after an indeterminate write is lost", []history.Op{put("n1", 0, 1, "a"), in(get("n2", 2, "a"), "s"), withOutcome(history.Unknown, put("n2", 3, 4, "b")), in(get("n2", 5, "b"), "s"), ends("a")}, nil},
		{"nodes differ", []history.Op{put("n1", 0, 5, "a"), put("n2", 0, 5, "b"), ends("a"), ends("b")}, []string{"differ"}},
		{"nodes pick different winners", []history.Op{put("n1", 0, 5, "a"), put("n2", 0, 5, "b"), ends("a", "b"), ends("b", "a")}, []string{"differ"}},
		{"final read failed", []history.Op{put("n1", 0, 1, "a"), withOutcome(history.Failed, ends())}, []string{undecided}},
		{"no final read", []history.Op{put("n1", 0, 1, "a")}, []string{undecided}},
		{"no puts", []history.Op{ends()}, []string{undecided}},
	})
}

// The checker accepts everything that the CRDT produces, in any delivery order, and
// rejects the same history if the newest value is missing.
func TestRegisterCheckerAgreesWithTheDataModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const nodes = 3
		var replicas [nodes]*crdt.Replica
		var inbox [nodes][]*crdt.Op
		for i := range replicas {
			replicas[i] = crdt.NewReplica(crdt.State{Inc: crdt.Inc(i + 1), Cells: crdt.NewMapCells(), Clock: crdt.NewClock()})
		}
		deliver := func(to, n int) {
			for _, op := range inbox[to][:n] {
				replicas[to].Apply(op)
			}
			inbox[to] = inbox[to][n:]
		}
		live := func(at int) (values []string) {
			for _, c := range replicas[at].Cells().ByKey("k") {
				values = append(values, string(c.Value))
			}
			slices.Sort(values) // any order works if all replicas agree on it
			return values
		}
		var ops []history.Op
		newest := ""
		for i := range rapid.IntRange(1, 8).Draw(t, "operations") {
			at := rapid.IntRange(0, nodes-1).Draw(t, "node")
			deliver(at, rapid.IntRange(0, len(inbox[at])).Draw(t, "heard"))
			node, begin, hlc := fmt.Sprint("n", at), 10*i, crdt.HLC(10*i+rapid.IntRange(0, 15).Draw(t, "clock"))
			var made []*crdt.Op
			switch rapid.IntRange(0, 3).Draw(t, "what") {
			case 0:
				had := len(live(at)) > 0
				made, newest = replicas[at].Delete("k", hlc), ""
				ops = append(ops, okOp(node, deleteOp, "k", begin, begin+1, registerArgs{Durable: true}, registerResult{Deleted: had}))
			case 1:
				ops = append(ops, okOp(node, getOp, "k", begin, begin+1, registerArgs{Durable: true}, registerResult{Values: live(at)}))
			default:
				newest = fmt.Sprint(i)
				var err error
				if made, err = replicas[at].Put(crdt.Write{Key: "k", Value: []byte(newest), HLC: hlc}); err != nil {
					t.Fatal(err)
				}
				ops = append(ops, okOp(node, putOp, "k", begin, begin+1, registerArgs{Value: newest, Durable: true}, nil))
			}
			for to := range replicas {
				if to != at {
					inbox[to] = append(inbox[to], made...)
				}
			}
		}
		puts := slices.ContainsFunc(ops, func(o history.Op) bool { return o.Name == putOp })
		for at := range replicas {
			deliver(at, len(inbox[at]))
			ops = append(ops, okOp(fmt.Sprint("n", at), lastOp, "k", 1000, 1001, registerArgs{}, registerResult{Values: live(at)}))
		}
		if v := checkRegister(ops); len(v.Anomalies) > 0 || puts && v.Answer() != check.Pass {
			t.Fatalf("%v %v", v.Anomalies, v.Undecided)
		}
		if newest == "" {
			return
		}
		without := slices.DeleteFunc(live(0), func(value string) bool { return value == newest })
		for i := range replicas {
			ops[len(ops)-1-i] = okOp(fmt.Sprint("n", i), lastOp, "k", 1000, 1001, registerArgs{}, registerResult{Values: without})
		}
		if v := checkRegister(ops); v.Answer() != check.Fail {
			t.Fatalf("the checker did not detect the loss of %s", newest)
		}
	})
}
