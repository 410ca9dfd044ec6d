//go:build linux

package plans

import (
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/cli/commands"
)

// commandPlans lists the commands that plans run, under a plan that runs them and passes.
var commandPlans = []struct{ name, plan, commands string }{
	{
		"clients",
		"open servers=1 agents=1 workloads=keys,batches,transactions,pools,schemas,sets,expiring-sets,flags,maps,logs,counters," +
			"bounded-counters,networks reload:1 reload:1 mistake/counters:1+overwrite reload:1",
		"put, del, update, txn, pool, expire, set add, set rm, flag enable, flag disable, map put, map rm, log append, log cap, " +
			"counter add, bounded create, bounded add, bounded transfer, keyspace create, keyspace set, net init, net create, net rm, reload",
	},
	{
		"repairs",
		"open servers=1 agents=1 workloads=keys,redis-keys undo/keys rollback-file/keys restore-keys/keys import/keys remove/keys " +
			"erase/keys rejoin/keys+agent salvage+agent copy-redis",
		"backup, export, undo, keyspace freeze, keyspace rollback, keyspace thaw, restore, import, keyspace rm, keyspace restore, " +
			"erase, keyspace leave, keyspace join, keyspace allow-drops, salvage, copy-redis",
	},
	{
		"hosts",
		"open servers=1 agents=1 workloads=files,dns push-back drain release-lock fault/come-and-go",
		"files push, files rollback, files erase, files prune, service register, service check, service maintenance, service deregister, locks release, " +
			"leave, force-leave",
	},
	{
		"access",
		"secured servers=1 agents=1 workloads=keys rotate-token rotate-ca revoke+agent",
		"join-token, token, token rm, cert, ca rotate, revoke",
	},
	{"servers", "open servers=4 agents=0 workloads=strong-keys set-voters:1 shrink:3 recover", "voters, decommission, recover"},
	{"one keyspace", "open servers=3 agents=0 workloads=strong-keys recover-keyspace", "keyspace recover"},
}

// commandsWithoutStep lists all other commands, under the reason why no step runs them.
var commandsWithoutStep = map[string]string{
	"it changes nothing": "get, ls, watch, history, keyspace ls, keyspace info, keyspace check, status, members, doctor, top, wait, " +
		"locks ls, sessions ls, service ls, files status, files history, counter get, set ls, map get, flag get, log ls, bounded get, " +
		"net ls, net status, ca show, ca export, debug, reachability, rtt, diff, digest, version, completion, healthcheck, compare-consul",
	"it writes through Consul's API, as the workload of Consul's keys does": "copy-consul",
	"it changes only local files, which a node reads when it starts":        "ca init, ca extend",
	"every plan starts its nodes with it":                                   "agent",
	"it only chooses the settings of an agent":                              "demo, dev, init, join",
	"it serves a web page, which uses the same API as the commands":         "ui",
	"it changes the kernel's network, which jepsen/containers tests":        "net run, net leave, net guard, net wireguard",
	"it calls the API of Kubernetes, which compat/kubernetes tests":         "kubernetes-setup, kubernetes-pre-stop",
	"the systemd unit runs it, which jepsen/systemd tests":                  "mark-enrolled",
	"it runs until it is stopped; a workload makes the same API calls":      "lock, elect, hold, service run, files sync",
	"a workload makes the same API call, and has an exact checker":          "cas, counter reset",
}

// TestEveryCommandIsAccountedFor makes the author of a new command add a step, or state why it needs none.
func TestEveryCommandIsAccountedFor(t *testing.T) {
	listed := make(map[string]int)
	for _, c := range commandPlans {
		parsePlan(t, c.plan)
		for name := range strings.SplitSeq(c.commands, ", ") {
			listed[name]++
		}
	}
	for _, names := range commandsWithoutStep {
		for name := range strings.SplitSeq(names, ", ") {
			listed[name]++
		}
	}
	for _, name := range commands.Names() {
		if listed[name] != 1 {
			t.Errorf("%q is listed %d times; add a step and list it in commandPlans, or give a reason in commandsWithoutStep", name, listed[name])
		}
		delete(listed, name)
	}
	for name := range listed {
		t.Errorf("%q is listed, but is not a command", name)
	}
}

// TestPlansRunTheirCommands keeps commandPlans true.
func TestPlansRunTheirCommands(t *testing.T) {
	for _, c := range commandPlans {
		t.Run(c.name, func(t *testing.T) {
			run := runFaultPlan(t, parsePlan(t, c.plan))
			reportRun(t, run, runFaultPlan)
			var ran []string
			for line := range run.commands.Range {
				first, _, _ := strings.Cut(line.(string), " ")
				ran = append(ran, first, line.(string))
			}
			for name := range strings.SplitSeq(c.commands, ", ") {
				if !slices.Contains(ran, name) {
					t.Errorf("the plan has not run %q", name)
				}
			}
		})
	}
}
