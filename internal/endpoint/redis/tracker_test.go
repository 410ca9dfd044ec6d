package redis

import "testing"

// Connections that read a key and disconnect do not pile up while the key stays unchanged.
func TestTrackerForgetsFormerUsers(t *testing.T) {
	stays := new(invalidator)
	shared := &tracker{users: map[*invalidator]struct{}{stays: {}}, readers: make(map[string][]*invalidator)}
	shared.add("k", stays)
	for range 1000 {
		user := new(invalidator)
		shared.join(user)
		shared.add("k", user)
		shared.leave(user)
	}
	if n := len(shared.readers["k"]); n > 10 || n != shared.pairs {
		t.Errorf("got %d readers and %d pairs, want the same small number", n, shared.pairs)
	}
	if shared.invalidate("k"); len(stays.keys) != 1 {
		t.Errorf("the remaining user got the invalidations %q, want k", stays.keys)
	}
}
