package mesh

import (
	"math"
	"strconv"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
)

func TestRosterClaims(t *testing.T) {
	r := testRoster("m", 5)
	r.updateMember(epoch, member("a", 1, StatusAlive))
	r.linkUp(epoch, peer("a", 1), true)
	r.linkDown(epoch, "a")
	r.records["a"].nextDial = epoch.Add(time.Hour)
	for name, c := range map[string]claim{
		"the same process": {addr: "x:1", inc: 1},
		"the future":       {addr: "x:1", inc: math.MaxUint64},
		"this node":        {addr: "m:1", inc: 2},
	} {
		if r.noteClaim(epoch, "a", c) {
			t.Errorf("claim accepted: %s", name)
		}
	}
	if r.noteClaim(epoch, "unknown", claim{addr: "x:1", inc: 2}) {
		t.Error("accepted a claim for an unknown member")
	}
	if !r.noteClaim(epoch, "a", claim{addr: "new:1", inc: 2}) || r.noteClaim(epoch, "a", claim{addr: "x:1", inc: 2}) {
		t.Error("a claim must be accepted exactly once")
	}
	now := epoch
	for range maxClaimDials {
		expect(t, "dial", kinds(r.tick(now, 9)), []string{"dial new:1"})
		expect(t, "one at a time", kinds(r.tick(now.Add(time.Minute), 9)), nil)
		r.dialed(now, "a", false)
		r.records["a"].nextDial = epoch.Add(time.Hour)
		now = now.Add(r.timing.Redial)
	}
	expect(t, "given up", kinds(r.tick(now, 9)), nil)
	if !r.noteClaim(now, "a", claim{addr: "newer:1", inc: 3}) {
		t.Error("a claim with a newer incarnation was ignored")
	}
	r.updateMember(now, member("a", 3, StatusAlive))
	r.records["a"].nextDial = now.Add(time.Hour)
	expect(t, "serf knows the new process", kinds(r.tick(now.Add(time.Second), 9)), nil)
}

// A far-future incarnation in a serf tag must not supersede the real processes with
// that name.
func TestRosterIgnoresFutureIncarnationTag(t *testing.T) {
	r := testRoster("m", 5)
	r.updateMember(epoch, member("a", 1, StatusAlive))
	r.linkUp(epoch, peer("a", 1), true)
	drain(r)
	r.updateMember(epoch, member("a", math.MaxUint64, StatusAlive))
	expect(t, "forged", drain(r), nil)
	expect(t, "joins the linked process directly", kinds(r.tick(epoch, 9)), []string{"join a:1"})
	born := uint64(crdt.NewInc(epoch.Add(time.Hour).UnixMilli(), 7))
	r.updateMember(epoch, member("b", born, StatusAlive))
	expect(t, "future-dated incarnation", drain(r), []string{"b alive 0"})
	r.tick(epoch.Add(time.Hour), 9)
	expect(t, "after the clock has caught up", drain(r), []string{"b alive " + strconv.FormatUint(born, 10)})
}

// Waiting for the old process to refute its failure must not delay contact with the new one.
func TestClaimIsDialedWhileFailureIsDelayed(t *testing.T) {
	r := testRoster("m", 5)
	r.updateMember(epoch, member("x", 1, StatusAlive))
	r.noteClaim(epoch, "x", claim{"x:2", 2})
	r.monitor.TimerFired(epoch.Add(-liveness.LateThreshold), epoch)
	r.updateMember(epoch, member("x", 1, StatusFailed))
	expect(t, "claimed", kinds(r.tick(epoch, 9)), []string{"dial x:2"})
	restarted := peer("x", 2)
	restarted.addr = "x:2"
	r.linkUp(epoch, restarted, true)
	expect(t, "linked", kinds(r.tick(epoch, 9)), []string{"join x:2"})
}
