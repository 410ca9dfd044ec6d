//go:build linux

package workload

import (
	"encoding/json"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

// strongOp builds a history operation.
func strongOp(client int, name, key string, begin, end time.Duration, outcome history.Outcome, in, out any) history.Op {
	o := history.Op{Client: client, Name: name, Key: key, Begin: begin, End: end, Outcome: outcome}
	o.In, _ = json.Marshal(in)
	if outcome == history.OK {
		o.Out, _ = json.Marshal(out)
	}
	return o
}

// Each checker for strong keyspaces detects its anomalies, and accepts a valid history.
func TestStrongCheckers(t *testing.T) {
	const ok, failed, unknown = history.OK, history.Failed, history.Unknown
	full := map[string]int{}
	for i := range accounts {
		full[bankAccount(i)] = initialBalance
	}
	with := func(balance int) map[string]int {
		m := map[string]int{}
		maps.Copy(m, full)
		m[bankAccount(0)] = balance
		return m
	}
	add := func(element string, begin, end time.Duration, o history.Outcome) history.Op {
		return strongOp(1, "add", "e/0/", begin, end, o, element, nil)
	}
	list := func(begin, end time.Duration, all ...string) history.Op {
		return strongOp(2, "list", "e/0/", begin, end, ok, nil, append([]string{}, all...))
	}
	look := func(name string, begin, end time.Duration, p sessionStatus) history.Op {
		return strongOp(1, name, "s/1/1", begin, end, ok, nil, p)
	}
	remains := func(left ...string) history.Op {
		return strongOp(-1, sessionsLeft, "", time.Minute, 2*time.Minute, ok, nil, left)
	}
	hold := func(claim string, token uint64) history.Op {
		return strongOp(1, check.Hold, electionName, 0, 1, ok, check.Grant{Claim: claim, Token: token}, nil)
	}
	see := func(claim string, token uint64) history.Op {
		return strongOp(9, observed, electionName, 0, 1, ok, nil, observedLeader{claim, token})
	}
	late := strongOp(1, check.Resource, lockName, 0, 1, ok, check.FencedWrite{Claim: "a", Token: 1, Late: true}, false)
	eventual := func(o history.Outcome, in isolationArgs) history.Op {
		return strongOp(1, "eventual", "f/1", 0, 1, o, in, nil)
	}
	strong := func(o history.Outcome, in isolationArgs) history.Op {
		return strongOp(1, "strong", "q/1/1", 0, 1, o, in, nil)
	}
	enough := []history.Op{eventual(ok, isolationArgs{}), strongOp(1, "strong", "q/1/0", 0, 1, ok, isolationArgs{}, nil), strongOp(1, "strong", "q/1/9", 0, 1, unknown, isolationArgs{}, nil)}
	written := func(keys ...string) history.Op {
		return strongOp(-1, "written", "", 8, 9, ok, nil, append([]string{}, keys...))
	}
	own := func(o history.Outcome) history.Op {
		return strongOp(1, ReplicasPutOp, "replicas/1/", 0, 1, o, nil, nil)
	}
	has := func(keys int, digest string) history.Op {
		return strongOp(-1, contentsOp, "7", 2, 3, ok, nil, map[string]clientSummary{"replicas/1/": {keys, digest}})
	}
	for _, c := range []struct {
		name  string
		check func([]history.Op) check.Verdict
		ops   []history.Op
		want  []string
	}{
		{"bank", checkBank, []history.Op{strongOp(1, "transfer", "", 0, 1, ok, nil, nil), strongOp(1, "balances", "", 2, 3, ok, nil, full)}, nil},
		{"bank: a torn read", checkBank, []history.Op{strongOp(1, "transfer", "", 0, 1, ok, nil, nil), strongOp(1, "balances", "", 2, 3, ok, nil, with(initialBalance+1))}, []string{"torn read"}},

		{"set", checkStrongSet, []history.Op{add("a", 0, 1, ok), add("b", 0, 9, ok), add("c", 0, 9, unknown), list(2, 3, "a"), list(4, 5, "a", "b", "c")}, nil},
		{"set: a stale read", checkStrongSet, []history.Op{add("a", 0, 1, ok), list(2, 3), list(4, 5, "a")}, []string{"stale"}},
		{"set: a stale read after another read saw the element", checkStrongSet, []history.Op{list(2, 3, "a"), list(4, 5), list(6, 7, "a"), add("a", 0, 9, ok)}, []string{"stale"}},
		{"set: a lost element", checkStrongSet, []history.Op{add("a", 0, 1, ok), list(2, 3, "a"), list(4, 5)}, []string{"lost"}},
		{"set: failed addition applied", checkStrongSet, []history.Op{add("a", 0, 1, failed), list(2, 3, "a")}, []string{"invented"}},

		{"replicas", checkReplicas, []history.Op{own(ok), own(unknown), own(failed), has(2, "a"), has(2, "a")}, nil},
		{"replicas: one differs", checkReplicas, []history.Op{own(ok), has(1, "a"), has(1, "b")}, []string{"divergence"}},
		{"replicas: all have lost a key", checkReplicas, []history.Op{own(ok), own(ok), has(1, "a"), has(1, "a")}, []string{"lost", "lost"}},
		{"replicas: failed put applied", checkReplicas, []history.Op{own(ok), own(failed), has(2, "a"), has(2, "a")}, []string{"invented", "invented"}},

		{"session", checkSessions, []history.Op{look(sessionBegin, 0, 1, sessionStatus{}), look(sessionKeepAlive, 2, 3, sessionStatus{}), look(sessionRead, sessionTTL+3, sessionTTL+4, sessionStatus{Lost: true}), remains()}, nil},
		{"session: lost early", checkSessions, []history.Op{look(sessionBegin, 0, 1, sessionStatus{}), look(sessionKeepAlive, 10, 11, sessionStatus{}), look(sessionRead, sessionTTL, sessionTTL+1, sessionStatus{Lost: true}), remains()}, []string{"session lost"}},
		{"session: revived", checkSessions, []history.Op{look(sessionBegin, 0, 1, sessionStatus{}), look(sessionKeepAlive, 1, 2, sessionStatus{}), look(sessionKeepAlive, 2, 2*sessionTTL, sessionStatus{Lost: true}), look(sessionKeepAlive, 2*sessionTTL, 2*sessionTTL+1, sessionStatus{}), remains()}, []string{"session revived"}},
		{"session: never expires", checkSessions, []history.Op{look(sessionBegin, 0, 1, sessionStatus{}), look(sessionKeepAlive, 2, 3, sessionStatus{}), remains("s/1/1")}, []string{"immortal session"}},

		{"observers", checkObservers, []history.Op{see("a", 1), see("b", 2), hold("a", 1), hold("b", 2)}, nil},
		{"observers: decreasing token", checkObservers, []history.Op{see("b", 2), see("a", 1), hold("a", 1), hold("b", 2)}, []string{"observed backwards"}},
		{"observers: leader that never won", checkObservers, []history.Op{see("c", 2), hold("a", 1)}, []string{"observed nobody"}},

		{"lock", checkFencing, []history.Op{late, strongOp(-1, lastHold, lockName, 2, 3, ok, nil, nil)}, nil},
		{"lock: never released", checkFencing, []history.Op{late, strongOp(-1, lastHold, lockName, 2, 3, unknown, nil, nil)}, []string{"held by nobody"}},

		{"isolation", checkIsolation, append([]history.Op{eventual(unknown, isolationArgs{Down: true}), strong(failed, isolationArgs{}), written("q/1/0")}, enough...), nil},
		{"isolation: eventual write failed", checkIsolation, append([]history.Op{eventual(failed, isolationArgs{}), written()}, enough...), []string{"not available"}},
		{"isolation: vague error", checkIsolation, append([]history.Op{strong(unknown, isolationArgs{Vague: true}), written()}, enough...), []string{"vague error"}},
		{"isolation: failed write applied", checkIsolation, append([]history.Op{strong(failed, isolationArgs{}), written("q/1/1")}, enough...), []string{"refused and applied"}},
		{"isolation: late", checkIsolation, append([]history.Op{strongOp(1, "strong", "q/1/1", 0, time.Minute, unknown, isolationArgs{}, nil), written()}, enough...), []string{"late answer"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			for i := range c.ops {
				c.ops[i].Index = i
			}
			v := c.check(c.ops)
			var got []string
			for _, a := range v.Anomalies {
				got = append(got, a.Kind)
			}
			if !slices.Equal(got, c.want) || len(v.Undecided) > 0 {
				t.Errorf("found %v, want %v: %v", v.Anomalies, c.want, v.Undecided)
			}
		})
	}
	for _, w := range All() {
		if !w.Strong {
			continue
		}
		if v := w.Check(nil); v.Answer() != check.Unknown {
			t.Errorf("%s: the verdict on an empty history is not UNKNOWN", w.Name)
		}
	}
}
