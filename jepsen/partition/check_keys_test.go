//go:build linux

package main

import (
	"encoding/json"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

var twoSides = [2][]string{{"n1"}, {"n2"}}

// writeOp builds a seed, put or delete.
func writeOp(name, node, key, value string, outcome history.Outcome) history.Op {
	in, _ := json.Marshal(value)
	return history.Op{Name: name, Node: node, Key: key, In: in, Outcome: outcome}
}

// listOp builds a successful list.
func listOp(name, node string, values map[string]string) history.Op {
	out, _ := json.Marshal(values)
	return history.Op{Name: name, Node: node, Out: out, Outcome: history.OK}
}

func TestCheckKeys(t *testing.T) {
	const ok, failed, unknown = history.OK, history.Failed, history.Unknown
	type op struct {
		side    int
		value   string
		outcome history.Outcome
	}
	const del = ""
	for _, c := range []struct {
		name string
		base string
		ops  []op
		good []string          // legal final values; "" means absent
		bad  map[string]string // illegal final values, with the kind of anomaly
	}{
		{name: "untouched", base: "b", good: []string{"b"}, bad: map[string]string{"": "lost", "x": "invented"}},
		{name: "deleted on one side", base: "b", ops: []op{{0, del, ok}}, good: []string{""}, bad: map[string]string{"b": "resurrected"}},
		{name: "deleted on both", base: "b", ops: []op{{0, del, ok}, {1, del, ok}}, good: []string{""}, bad: map[string]string{"b": "resurrected"}},
		{
			name: "a put survives a concurrent delete", base: "b", ops: []op{{0, del, ok}, {1, "n", ok}},
			good: []string{"n"}, bad: map[string]string{"": "lost", "b": "resurrected"},
		},
		{
			name: "overwritten on both", base: "b", ops: []op{{0, "m", ok}, {1, "n", ok}},
			good: []string{"m", "n"}, bad: map[string]string{"": "lost", "b": "resurrected"},
		},
		{
			name: "put and deleted on one side, put on the other", ops: []op{{0, "m", ok}, {0, del, ok}, {1, "n", ok}},
			good: []string{"n"}, bad: map[string]string{"": "lost", "m": "resurrected"},
		},
		{name: "deleted and put again", base: "b", ops: []op{{0, del, ok}, {0, "m", ok}}, good: []string{"m"}, bad: map[string]string{"": "lost", "b": "resurrected"}},
		{name: "unknown delete", base: "b", ops: []op{{0, del, unknown}}, good: []string{"b", ""}, bad: map[string]string{"x": "invented"}},
		{name: "unknown put", ops: []op{{0, "m", unknown}}, good: []string{"m", ""}},
		{name: "failed put", base: "b", ops: []op{{0, "m", failed}}, good: []string{"b"}, bad: map[string]string{"m": "resurrected"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			ops := []history.Op{writeOp(seedOp, "n1", "other", "x", ok)}
			if c.base != "" {
				ops = append(ops, writeOp(seedOp, "n1", "k", c.base, ok))
			}
			for _, o := range c.ops {
				name := putOp
				if o.value == del {
					name = deleteOp
				}
				ops = append(ops, writeOp(name, twoSides[o.side][0], "k", o.value, o.outcome))
			}
			anomalies := func(final string) []check.Anomaly {
				values := map[string]string{"other": "x"}
				if final != "" {
					values["k"] = final
				}
				v, _ := checkKeys(append(ops, listOp(finalListOp, "n1", values)), twoSides, [2]bool{})
				return v.Anomalies
			}
			for _, v := range c.good {
				if found := anomalies(v); len(found) > 0 {
					t.Errorf("%q: %v, want nothing", v, found)
				}
			}
			for v, kind := range c.bad {
				if found := anomalies(v); len(found) != 1 || found[0].Kind != kind {
					t.Errorf("%q: %v, want %s", v, found, kind)
				}
			}
		})
	}
}

func TestCheckKeysLists(t *testing.T) {
	type values = map[string]string
	put1, put2 := writeOp(putOp, "n1", "k", "a", history.OK), writeOp(putOp, "n2", "k", "b", history.OK)
	final, leak := listOp(finalListOp, "n1", values{"k": "a"}), listOp(faultListOp, "n2", values{"k": "a"})
	for _, c := range []struct {
		name     string
		ops      []history.Op
		receives [2]bool
		answer   check.Answer
		kind     string
	}{
		{"unwritten key", []history.Op{final}, [2]bool{}, check.Fail, "invented"},
		{"nodes pick different winners", []history.Op{put1, put2, final, listOp(finalListOp, "n2", values{"k": "b"})}, [2]bool{}, check.Fail, "differ"},
		{"write crosses the partition", []history.Op{put1, leak, final}, [2]bool{}, check.Fail, "leak"},
		{"write crosses to a side that receives", []history.Op{put1, leak, final}, [2]bool{false, true}, check.Pass, ""},
		{"a final list failed", []history.Op{put1, final, {Name: finalListOp, Node: "n2", Outcome: history.Failed}}, [2]bool{}, check.Unknown, ""},
		{"no final list", []history.Op{put1}, [2]bool{}, check.Unknown, ""},
	} {
		v, _ := checkKeys(c.ops, twoSides, c.receives)
		if v.Answer() != c.answer || c.kind != "" && (len(v.Anomalies) != 1 || v.Anomalies[0].Kind != c.kind) {
			t.Errorf("%s: got %s %v, want %s %s", c.name, v.Answer(), v.Anomalies, c.answer, c.kind)
		}
	}
}

// After a full partition, keyModel allows exactly the values that the CRDT keeps. If one side
// receives the other's writes, it allows at least those.
func TestAllowedIsTheDataModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		replicas := []*crdt.Replica{
			crdt.NewReplica(crdt.State{Inc: 1, Cells: crdt.NewMapCells(), Clock: crdt.NewClock()}),
			crdt.NewReplica(crdt.State{Inc: 2, Cells: crdt.NewMapCells(), Clock: crdt.NewClock()}),
		}
		k := &keyModel{written: map[string]bool{}}
		k.receives[0] = rapid.Bool().Draw(t, "one side receives")
		hlc := uint64(0)
		exchange := func(ops [2][]*crdt.Op) {
			for side, list := range ops {
				for _, op := range list {
					replicas[1-side].Apply(op)
				}
			}
		}
		var ops [2][]*crdt.Op
		do := func(side int, w lastWrite) {
			// Each side's clock may be ahead of the other's.
			hlc += rapid.Uint64Range(1, 3).Draw(t, "time")
			at := crdt.HLC(hlc)
			r := replicas[side]
			if w.kind == deleted {
				ops[side] = append(ops[side], r.Delete("k", at)...)
				return
			}
			written, err := r.Put(crdt.Write{Key: "k", Value: []byte(w.value), HLC: at})
			if err != nil {
				t.Fatal(err)
			}
			ops[side] = append(ops[side], written...)
		}
		if rapid.Bool().Draw(t, "base") {
			k.base = "base"
			do(0, lastWrite{put, "base"})
			exchange(ops)
			ops = [2][]*crdt.Op{}
		}
		for i := range rapid.IntRange(0, 6).Draw(t, "ops") {
			side := rapid.IntRange(0, 1).Draw(t, "side")
			if k.receives[0] {
				for _, op := range ops[1][:rapid.IntRange(0, len(ops[1])).Draw(t, "received")] {
					replicas[0].Apply(op)
				}
			}
			w := lastWrite{kind: deleted}
			if rapid.Bool().Draw(t, "put") {
				w = lastWrite{put, string(rune('a' + i))}
			}
			do(side, w)
			k.apply(side, w, history.OK)
		}
		exchange(ops)
		values, absent := k.allowed()
		for _, r := range replicas {
			var got []string
			for _, c := range r.Cells().ByKey("k") {
				got = append(got, string(c.Value))
			}
			slices.Sort(got)
			if k.receives[0] {
				if len(got) == 0 && !absent || slices.ContainsFunc(got, func(v string) bool { return !values[v] }) {
					t.Fatalf("live %q, allowed %v, absent: %v", got, values, absent)
				}
				continue
			}
			if len(got) == 0 != absent {
				t.Fatalf("live %q, absent allowed: %v", got, absent)
			}
			if !slices.Equal(got, slices.Sorted(maps.Keys(values))) {
				t.Fatalf("live %q, allowed %v", got, values)
			}
		}
	})
}
