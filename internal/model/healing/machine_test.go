package healing

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestObstacle(t *testing.T) {
	for want, edit := range map[string]func(*RollCall){
		"":                          func(r *RollCall) { r.Members = append(r.Members, Member{Name: "unlisted agent", Addr: "9"}) },
		"no recent list":            func(r *RollCall) { r.Listed = nil },
		"address 3 does not answer": func(r *RollCall) { r.Listed = append(r.Listed, "3") },
		"do not include server b":   func(r *RollCall) { r.Listed = r.Listed[:1] },
		"server b does not answer":  func(r *RollCall) { r.Members[1].ID = "" },
		"b runs without":            func(r *RollCall) { r.Members[1].Heals = false },
		"c has a disk":              func(r *RollCall) { r.Durable = []string{"c"} },
	} {
		r := RollCall{Listed: []string{"1", "2"}, Members: []Member{{"a", "1", true, "a/1", true}, {"b", "2", true, "b/1", true}}}
		edit(&r)
		if got := r.Obstacle(); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestOnlyNewSilentAddressRestartsTheWait(t *testing.T) {
	for silent, heals := range map[string]bool{"2": true, "3": false} {
		complete := RollCall{Listed: []string{"1", "2"}, Members: []Member{{"a", "1", true, "a/1", true}, {"b", "2", true, "b/1", true}}, Lost: []string{"g"}}
		incomplete := RollCall{Listed: []string{"1", silent}, Members: complete.Members[:1], Lost: complete.Lost}
		var m Machine
		step := func(at time.Duration, r *RollCall) Decision {
			now := time.Time{}.Add(at)
			return m.Step(now, now, "a/1", r)
		}
		step(0, &complete)
		step(time.Minute, &incomplete)
		step(time.Minute+time.Second, &complete)
		if d := step(time.Minute+time.Second+stableTime, &complete); (len(d.Recover) > 0) != heals {
			t.Errorf("after address %s was silent: got %+v", silent, d)
		}
	}
}

// A process is a replica in the model. A voter keeps its vote while it is paused.
type process struct {
	id, addr      string
	voter, paused bool
}

// The seeds list every process, and any number of stale addresses. The group may serve leases while a
// majority of its voters exists, even if they do not answer this server.
func TestHealsOnlyAfterLastLease(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		ttl := rapid.SampledFrom([]time.Duration{40 * time.Second, time.Second}).Draw(t, "ttl")
		self := &process{id: "m/0", addr: "self", voter: true}
		all := []*process{self, {id: "a/0", addr: "a", voter: true}, {id: "z/0", addr: "z", voter: true}}
		var stale []string
		var m Machine
		var now, lastQuorum time.Time
		step := func() (healed bool) {
			now = now.Add(time.Second)
			r := RollCall{Listed: slices.Clone(stale), Leases: ttl}
			voters, answering := 0, 0
			for _, p := range all {
				r.Listed = append(r.Listed, p.addr)
				if p.voter {
					voters++
				}
				if p.voter && !p.paused {
					answering++
				}
				if !p.paused {
					r.Members = append(r.Members, Member{Name: p.addr, Addr: p.addr, Server: true, ID: p.id, Heals: true})
				}
			}
			if voters >= 2 {
				lastQuorum = now
			}
			if answering < 2 {
				r.Lost = []string{"g"}
			}
			healed = len(m.Step(now, now, self.id, &r).Recover) > 0
			if healed && now.Sub(lastQuorum) < max(ttl, MinWait) {
				t.Fatalf("healed %v after the last quorum", now.Sub(lastQuorum))
			}
			return healed
		}
		for i := range rapid.IntRange(1, 12).Draw(t, "events") {
			p := rapid.SampledFrom(all).Draw(t, "process")
			switch event := rapid.SampledFrom([]string{"pause", "restart", "crash", "unlist"}).Draw(t, "event"); {
			case event == "unlist":
				stale = nil
			case p == self:
			case event == "pause":
				p.paused = !p.paused
			case event == "restart":
				*p = process{id: fmt.Sprint(p.addr, "/", i+1), addr: p.addr}
			default:
				all, stale = slices.DeleteFunc(all, func(q *process) bool { return q == p }), append(stale, p.addr)
			}
			for range rapid.SampledFrom([]int{60, 1, 10, 25}).Draw(t, "seconds") {
				step()
			}
		}
		stale = nil
		for _, p := range all {
			p.paused = false
		}
		for range max(ttl, MinWait)/time.Second + 2*turn/time.Second {
			step()
		}
		if healed, lost := step(), lastQuorum != now; healed != lost {
			t.Fatalf("healed: %v, but the quorum is lost: %v", healed, lost)
		}
	})
}
