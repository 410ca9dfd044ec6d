package mesh

import (
	"fmt"
	"testing"
	"time"
)

func rosterOfLargeCluster() *roster {
	r := testRoster("m", 5)
	var saved []formerMember
	for i := range 60 {
		saved = append(saved, formerMember{name: fmt.Sprint("n", i), addr: fmt.Sprintf("n%d:1", i)})
	}
	r.addFormer(saved)
	return r
}

func TestRosterDialsSavedMembersInWaves(t *testing.T) {
	r := rosterOfLargeCluster()
	for _, want := range []int{2, 10, 48} {
		wave := r.tick(epoch, maxDialing)
		if more := r.tick(epoch, maxDialing); len(wave) != want || len(more) > 0 {
			t.Fatalf("%d dials, and %d more before they have failed; want %d and 0", len(wave), len(more), want)
		}
		for _, a := range wave {
			r.formerDialed(epoch, a.name, a.addr, "")
		}
	}
}

// The first peer may be cut off from the other saved members, so those must still be dialed.
func TestRosterPostponesSavedMembersOnceLinked(t *testing.T) {
	r := rosterOfLargeCluster()
	r.linkUp(epoch, peer(r.tick(epoch, maxDialing)[0].name, 1), true)
	dialsAt := func(now time.Time) (n int) {
		for _, a := range r.tick(now, maxDialing) {
			if a.kind == actFormer {
				n++
			}
		}
		return n
	}
	if soon, later := dialsAt(epoch), dialsAt(epoch.Add(20*time.Second)); soon != 0 || later != 58 {
		t.Errorf("%d dials at once and %d later, want 0 and 58", soon, later)
	}
}

func TestRosterOfLargeClusterDialsOlderProcessesFirst(t *testing.T) {
	r := testRoster("m", 5)
	r.monitor.Members = 100
	r.updateMember(epoch, member("a", 4, StatusAlive))
	r.updateMember(epoch, member("z", 6, StatusAlive))
	expect(t, "at once", kinds(r.tick(epoch, 9)), []string{"dial a:1"})
	expect(t, "later", kinds(r.tick(epoch.Add(higherNameDelay), 9)), []string{"dial z:1"})
}

func TestRosterDialsFurtherSavedMembersIfTheFirstAreDropped(t *testing.T) {
	r := rosterOfLargeCluster()
	for _, a := range r.tick(epoch, maxDialing) {
		r.updateMember(epoch, member(a.name, 1, StatusLeft))
		r.formerDialed(epoch, a.name, a.addr, "")
	}
	if wave := r.tickFormer(epoch, maxDialing); len(wave) != 10 {
		t.Errorf("%d dials, want 10", len(wave))
	}
}
