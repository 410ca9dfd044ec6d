package gossip

import (
	"testing"
	"time"
)

// Making a link quiet triggers an anti-entropy round only if the replicas differ.
func TestQuietLinkStartsRoundOnlyIfNeeded(t *testing.T) {
	for _, c := range []struct {
		name  string
		write bool
		want  int64
	}{{"equal", false, 0}, {"not equal any more", true, 1}} {
		t.Run(c.name, func(t *testing.T) {
			a, b := newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{})
			linkUp(start, a, b)
			pump(t, start, a, b)
			before := a.Stats().SessionsOpened
			a.SetRole("b", RoleQuiet)
			b.SetRole("a", RoleQuiet)
			if c.write {
				mustPut(t, a, start, "k") // a quiet link does not carry this op
			}
			pump(t, start.Add(100*time.Millisecond), a, b)
			if s := a.Stats(); s.BehindReceived != 1 || s.SessionsOpened-before != c.want {
				t.Errorf("%d BEHIND messages and %d rounds, want 1 and %d", s.BehindReceived, s.SessionsOpened-before, c.want)
			}
		})
	}
}

// Under writes, quiet links exchange summaries less often than other links.
func TestQuietLinksSendFewerSummaries(t *testing.T) {
	sent := make(map[Role]int64)
	for _, role := range []Role{RoleTree, RoleQuiet} {
		a, b := newReplicator("a", 1, Limits{}), newReplicator("b", 2, Limits{})
		a.LinkUp(start, "b", role)
		b.LinkUp(start, "a", role)
		for now := start; now.Before(start.Add(30 * time.Second)); now = now.Add(100 * time.Millisecond) {
			mustPut(t, a, now, "k")
			tickAndPump(t, now, a, b)
		}
		sent[role] = a.Stats().SummariesSent
	}
	if sent[RoleQuiet] == 0 || 2*sent[RoleQuiet] > sent[RoleTree] {
		t.Errorf("%d summaries on a quiet link, %d on another", sent[RoleQuiet], sent[RoleTree])
	}
	t.Log(sent)
}
