//go:build linux

package workload

import (
	"testing"
	"time"

	"github.com/meshkv/meshkv/jepsen/history"
)

func TestCheckConsulLock(t *testing.T) {
	claim := func(session string) consulClaim {
		return consulClaim{session, map[string]time.Duration{"a": 100 * time.Millisecond, "b": time.Second}[session]}
	}
	acquire := func(session string, begin, end int, got bool) history.Op {
		return okOp("n1", opAcquire, consulLockKey, begin, end, claim(session), got)
	}
	release := func(session string, begin, end int) history.Op {
		return okOp("n1", opRelease, consulLockKey, begin, end, claim(session), true)
	}
	read := func(begin, end int, session string, index uint64) history.Op {
		return okOp("n2", opReadLock, consulLockKey, begin, end, nil, consulEntry{Session: session, LockIndex: index})
	}
	first := acquire("a", 0, 10, true)
	runCheckerCases(t, checkConsulLock, []checkerCase{
		{"in turn", []history.Op{first, acquire("b", 11, 12, false), read(13, 14, "a", 1), release("a", 20, 30), acquire("b", 31, 40, true), read(41, 42, "b", 2)}, nil},
		{"during an indeterminate release", []history.Op{first, withOutcome(history.Unknown, release("a", 20, 90)), acquire("b", 15, 21, true)}, nil},
		{"after the session may have expired", []history.Op{first, acquire("b", 90, 101, true)}, nil},
		{"before the release", []history.Op{first, acquire("b", 11, 19, true), release("a", 20, 30)}, []string{"two holders"}},
		{"before the session can expire", []history.Op{first, acquire("b", 90, 99, true)}, []string{"two holders"}},
		{"a stale read", []history.Op{first, read(11, 12, "", 0), acquire("b", 200, 210, true)}, []string{"wrong holder"}},
		{"one index for two sessions", []history.Op{first, read(11, 12, "a", 1), acquire("b", 200, 210, true), read(211, 212, "b", 1)}, []string{"reused lock index"}},
		{"one holder only", []history.Op{first, withOutcome(history.Unknown, acquire("b", 11, 19, true))}, []string{undecided}},
	})
}
