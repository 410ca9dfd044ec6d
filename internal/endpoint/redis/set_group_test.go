package redis

import (
	"testing"

	"github.com/meshkv/meshkv/client"
)

func TestWhichSetsShareAGroup(t *testing.T) {
	groups := setGroups{open: make(map[groupID]*setGroup)}
	alice, small := groupID{"redis", "alice"}, client.Change{Key: "k"}
	for range 2 {
		if g, _ := groups.join(1, alice, small, 1); g != nil {
			t.Fatal("the only writer got a group")
		}
	}
	first, leads := groups.join(2, alice, small, 1)
	if !leads {
		t.Fatal("the second writer leads no group")
	}
	for i, c := range []struct {
		name   string
		id     groupID
		step   client.Change
		hash   uint64
		shares bool
	}{
		{"another key", alice, small, 2, true},
		{"the same key", alice, small, 1, false},
		{"another client", groupID{"redis", "bob"}, small, 3, false},
		{"another keyspace", groupID{"redis-1", "alice"}, small, 4, false},
		{"too large", alice, client.Change{Value: make([]byte, maxBatchBytes-100)}, 5, false},
	} {
		if g, _ := groups.join(int64(3+i), c.id, c.step, c.hash); g == first != c.shares {
			t.Errorf("%s: shares the group: got %v, want %v", c.name, g == first, c.shares)
		}
	}
	for i := range 2 * maxGroupSets {
		groups.join(int64(100+i), alice, small, uint64(100+i))
	}
	if len(first.steps) != maxGroupSets {
		t.Errorf("the group has %d SETs, want %d", len(first.steps), maxGroupSets)
	}
	groups.close(alice)
	if g, leads := groups.join(1, alice, small, 1); g == first || !leads {
		t.Error("a SET joined a closed group")
	}
}
