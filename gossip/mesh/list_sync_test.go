package mesh

import (
	"strconv"
	"testing"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
)

// listOf returns a member list in which all members have the incarnation inc, which is below 10.
func listOf(inc int, names ...string) (list []swim.Node) {
	for _, name := range names {
		list = append(list, swim.Node{Name: name, Tags: map[string]string{tagInc: strconv.Itoa(inc)}})
	}
	return list
}

func TestRosterCatchesUpWithMemberLists(t *testing.T) {
	r, now := testRoster("m", 5), epoch
	r.lists = listSync{}
	check := func(when string, want bool) {
		t.Helper()
		got := r.membersSynced(now)
		if got != want {
			t.Errorf("%s: synced = %v, want %v", when, got, want)
		}
	}
	isolate := func(d time.Duration) {
		r.linkDown(now, "a")
		now = now.Add(d)
		r.linkUp(now, peer("a", 1), false)
	}

	check("at the start", false)
	r.addFailed(now, member("b", 1, StatusFailed), 0)
	r.addFailed(now, member("dead", 1, StatusFailed), 0)
	r.linkUp(now, peer("a", 1), false)
	r.noteList(now, nil)
	check("the list lacks a linked peer", false)
	r.noteList(now, listOf(1, "a", "b", "m"))
	r.updateMember(now, member("a", 1, StatusAlive))
	check("a listed member is still failed", false)
	r.updateMember(now, member("b", 1, StatusAlive))
	check("only an unlisted member is failed", true)

	now = now.Add(time.Hour)
	isolate(time.Second)
	check("after a short isolation", true)
	isolate(time.Minute)
	check("after a long isolation", false)
	expect(t, "the node asks a peer that it never saw fail", kinds(r.tickLink(now, r.records["a"], nil)), []string{"join a:1"})
	r.noteList(now, listOf(2, "b"))
	check("a listed member has restarted", false)
	r.updateMember(now, member("b", 2, StatusAlive))
	check("the restart is known", true)

	isolate(time.Minute)
	r.noteList(now, listOf(1, "a", "dead"))
	check("the peer has not noticed a crash", false)
	now = now.Add(revivalTimeout)
	r.noteList(now, listOf(1, "a", "dead"))
	check("the member never refutes its death", true)
}
