//go:build linux

package workload

import (
	"testing"

	"github.com/meshkv/meshkv/jepsen/history"
)

func TestCheckSubnets(t *testing.T) {
	allocate := func(host string, at int, subnet string, token uint64) history.Op {
		return okOp("n1", allocateOp, host, at, at+1, nil, subnetGrant{subnet, token})
	}
	first, free := allocate("a", 0, "x", 5), okOp("n1", freeOp, "a", 10, 11, nil, nil)
	runCheckerCases(t, checkSubnets, []checkerCase{
		{"reused", []history.Op{first, allocate("a", 5, "x", 5), free, allocate("b", 20, "x", 6)}, nil},
		{"reused after an indeterminate removal", []history.Op{first, withOutcome(history.Unknown, free), allocate("b", 20, "x", 6)}, nil},
		{"before the removal", []history.Op{first, allocate("b", 5, "x", 6), free}, []string{"two hosts"}},
		{"the token does not grow", []history.Op{first, free, allocate("b", 20, "x", 4)}, []string{"two hosts"}},
		{"another subnet", []history.Op{first, allocate("a", 5, "y", 6)}, []string{"moved"}},
		{"never reused", []history.Op{first}, []string{undecided}},
	})
}
