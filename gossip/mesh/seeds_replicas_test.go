package mesh

import (
	"testing"
	"time"
)

func TestSecondAddressStandsForOneProcess(t *testing.T) {
	const first, second = "10.0.0.1:1", "[fd00::1]:1"
	now := time.Now()
	peer := &record{member: Member{Name: "b", Addr: first, Inc: 1}}
	r := &roster{records: map[string]*record{"b": peer}, timing: Timings{Redial: time.Second}}
	r.self.name = "a"
	s := &seed{answered: map[string]string{second: "b"}, processes: map[string]uint64{second: 1}, next: now.Add(time.Minute)}
	s.refresh(r, now)
	both := []string{first, second}
	if got := s.withoutAliases(r, both[1:], both[1:]); len(got) != 1 {
		t.Error("the address of a load balancer was omitted")
	}
	if got := s.withoutAliases(r, both, both); len(got) != 1 || s.next.After(now.Add(time.Second)) {
		t.Errorf("got %s, and the next look-up in %v", got, s.next.Sub(now))
	}
	peer.member.Inc++ // the first process may be paused
	if got := s.withoutAliases(r, both, both); len(got) != 2 {
		t.Errorf("after another process has taken the name: got %s", got)
	}
	s.refresh(r, now)
	if len(s.answered) > 0 {
		t.Error("the address is not dialed again")
	}
}
