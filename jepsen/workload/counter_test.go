//go:build linux

package workload

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/jepsen/history"
)

func TestCheckCounter(t *testing.T) {
	add := func(node string, begin int, n int64) history.Op {
		return okOp(node, addOp, "c", begin, begin+1, counterArgs{N: n, Durable: true}, nil)
	}
	reset := func(node string, begin int) history.Op {
		return okOp(node, resetOp, "c", begin, begin+1, counterArgs{Durable: true}, nil)
	}
	shows := func(value int64) history.Op {
		return okOp("n1", valueOp, "", 100, 101, nil, map[string]int64{"c": value})
	}
	saw := okOp("n2", resetOp, "c", 2, 3, counterArgs{Saw: []int64{100}}, nil)
	many := []history.Op{}
	for i := range maxIndeterminate + 1 {
		many = append(many, withOutcome(history.Unknown, add("n1", i, 1<<i)))
	}
	forgetful := add("n1", 0, 100)
	forgetful.In = okOp("", "", "", 0, 0, counterArgs{N: 100}, nil).In
	runCheckerCases(t, checkCounter, []checkerCase{
		{"sum", []history.Op{add("n1", 0, 100), add("n2", 0, -30), shows(70)}, nil},
		{"lost increment", []history.Op{add("n1", 0, 100), add("n2", 0, -30), shows(100)}, []string{"wrong sum"}},
		{"duplicated increment", []history.Op{add("n1", 0, 100), add("n2", 0, -30), shows(40)}, []string{"wrong sum"}},
		{"indeterminate increment applied", []history.Op{add("n1", 0, 100), withOutcome(history.Unknown, add("n2", 0, 7)), shows(107)}, nil},
		{"indeterminate increment not applied", []history.Op{add("n1", 0, 100), withOutcome(history.Unknown, add("n2", 0, 7)), shows(100)}, nil},
		{"indeterminate increment applied twice", []history.Op{add("n1", 0, 100), withOutcome(history.Unknown, add("n2", 0, 7)), shows(114)}, []string{"wrong sum"}},
		{"failed increment applied", []history.Op{add("n1", 0, 100), withOutcome(history.Failed, add("n2", 0, 7)), shows(107)}, []string{"wrong sum"}},
		{"reset", []history.Op{add("n1", 0, 100), reset("n1", 2), add("n1", 4, 5), shows(5)}, nil},
		{"increment survives a reset", []history.Op{add("n1", 0, 100), reset("n1", 2), add("n1", 4, 5), shows(105)}, []string{"wrong sum"}},
		{"remote reset missed the increment", []history.Op{add("n1", 0, 100), reset("n2", 2), shows(100)}, nil},
		{"remote reset observed the increment", []history.Op{add("n1", 0, 100), reset("n2", 2), shows(0)}, nil},
		{"reset waited for the increment", []history.Op{add("n1", 0, 100), saw, shows(0)}, nil},
		{"increment survives a reset that waited for it", []history.Op{add("n1", 0, 100), saw, shows(100)}, []string{"wrong sum"}},
		{"reset removes a later increment", []history.Op{reset("n2", 0), add("n1", 4, 5), shows(0)}, []string{"wrong sum"}},
		{"indeterminate reset removes a later increment", []history.Op{withOutcome(history.Unknown, reset("n2", 0)), add("n1", 4, 5), shows(0)}, nil},
		{"non-durable increment survives a local reset", []history.Op{forgetful, reset("n1", 2), shows(100)}, nil},
		{"nodes differ", []history.Op{withOutcome(history.Unknown, add("n1", 0, 7)), shows(0), shows(7)}, []string{"differ"}},
		{"unwritten counter", []history.Op{add("n1", 0, 1), okOp("n1", valueOp, "", 9, 9, nil, map[string]int64{"c": 1, "d": 0})}, []string{"invented"}},
		{"too many indeterminate increments", append(many, shows(0)), []string{undecided}},
		{"no final read", []history.Op{add("n1", 0, 1)}, []string{undecided}},
		{"final read failed", []history.Op{add("n1", 0, 1), withOutcome(history.Failed, shows(1))}, []string{undecided}},
	})
}

func TestSubsetSum(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		terms := rapid.SliceOfN(rapid.Int64Range(-9, 9), 0, 6).Draw(t, "terms")
		sum := rapid.Int64Range(-20, 20).Draw(t, "sum")
		want := false
		for some := range 1 << len(terms) {
			total := int64(0)
			for i, n := range terms {
				if some&(1<<i) != 0 {
					total += n
				}
			}
			want = want || total == sum
		}
		if got := subsetSum(sum, terms); got != want {
			t.Fatalf("subsetSum = %v, want %v", got, want)
		}
	})
}
