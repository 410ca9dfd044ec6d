//go:build linux

package workload

import (
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/history"
)

func TestCheckServices(t *testing.T) {
	both, alone, restarted := map[string]int{"n1": 1, "n2": 2}, map[string]int{"n2": 2}, map[string]int{"n1": 3, "n2": 2}
	change := func(name, id string, at int, status client.CheckStatus) history.Op {
		return okOp("n1", name, id, at, at+1, serviceArgs{Status: status, Pid: 1, Durable: true}, nil)
	}
	read := func(name string, at int, pids map[string]int, ids ...string) history.Op {
		view := catalogView{Instances: make(map[string]client.CheckStatus), Pids: pids}
		for _, id := range ids {
			view.Instances[id] = client.CheckPassing
		}
		return okOp("n2", name, "", at, at+1, nil, view)
	}
	run := func(ops ...history.Op) []history.Op {
		return append([]history.Op{
			change(publishOp, "a", 0, client.CheckPassing), change(publishOp, lastInstance, 1, client.CheckPassing), read(queryOp, 2, both, "a"),
		}, ops...)
	}
	deregister, warn := change(deregisterOp, "a", 10, ""), change(publishOp, "a", 10, client.CheckWarning)
	with, without := read(lastOp, 90, both, "a", lastInstance), read(lastOp, 90, both, lastInstance)
	runCheckerCases(t, checkServices, []checkerCase{
		{"stays", run(with), nil},
		{"deregistered", run(deregister, read(queryOp, 20, both), without), nil},
		{"hidden while its node is not a member", run(read(queryOp, 20, alone), read(queryOp, 30, both, "a"), with), nil},
		{"a restart loses a change of status", run(warn, read(lastOp, 90, restarted, "a", lastInstance)), nil},
		{"the catalog empties", run(read(queryOp, 20, both), with), []string{"lost"}},
		{"returns", run(deregister, read(queryOp, 20, both), read(queryOp, 30, both, "a"), without), []string{"resurrected"}},
		{"never disappears", run(deregister, with), []string{"not as it was"}},
		{"stale status", run(warn, with), []string{"not as it was"}},
		{"a restart loses a registration", run(read(lastOp, 90, restarted, lastInstance)), []string{"not as it was"}},
		{"the last change wakes no query", run(read(lastOp, 90, both, "a")), []string{"missed"}},
		{"unknown instance", run(read(queryOp, 20, both, "a", "b"), with), []string{"invented"}},
		{"no final read", run(), []string{undecided}},
	})
}
