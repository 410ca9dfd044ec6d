package fairshare

import (
	"slices"
	"testing"
)

func TestGreedyClientsLeaveSomeOfTheReserve(t *testing.T) {
	var b Budget
	var got []int64
	addrs := []string{"10.0.0.1:1", "[::ffff:10.0.0.1]:2", "10.0.0.2:1", "10.0.0.3:1", "@"}
	for _, addr := range addrs {
		s, n := b.Share(addr, 1000), int64(0)
		for !s.Exhausted() && s.Acquire(1) {
			n++
		}
		if !s.Exhausted() || s.Acquire(1) {
			t.Errorf("%s: Exhausted and Acquire disagree", addr)
		}
		got = append(got, n)
	}
	if want := []int64{1000, 0, 50, 25, 12}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	for i, addr := range addrs {
		b.Share(addr, 1000).Add(-got[i])
	}
	if s := b.Share(addrs[2], 1000); b.Used() != 0 || s.Acquire(1001) || !s.Acquire(1000) {
		t.Errorf("the whole limit is not available again; %d are in use", b.Used())
	}
}
