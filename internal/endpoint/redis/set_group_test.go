package redis

import (
	"context"
	"net"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
)

func TestWhichSetsShareAGroup(t *testing.T) {
	groups := setGroups{open: make(map[groupID]*setGroup)}
	alice, small := groupID{"redis", "alice"}, client.Change{Key: "k"}
	other := client.Change{Key: "other"}
	for range 2 {
		if g, _ := groups.join(1, alice, small); g != nil {
			t.Fatal("the only writer got a group")
		}
	}
	first, leads := groups.join(2, alice, small)
	if !leads {
		t.Fatal("the second writer leads no group")
	}
	for i, c := range []struct {
		name   string
		id     groupID
		step   client.Change
		shares bool
	}{
		{"another key", alice, other, true},
		{"the same key", alice, small, false},
		{"another client", groupID{"redis", "bob"}, client.Change{Key: "a"}, false},
		{"another keyspace", groupID{"redis-1", "alice"}, client.Change{Key: "b"}, false},
		{"too large", alice, client.Change{Value: make([]byte, maxBatchBytes-100)}, false},
	} {
		if g, _ := groups.join(int64(3+i), c.id, c.step); g == first != c.shares {
			t.Errorf("%s: shares the group: got %v, want %v", c.name, g == first, c.shares)
		}
	}
	for i := range 2 * maxGroupSets {
		groups.join(int64(100+i), alice, client.Change{Key: strconv.Itoa(i)})
	}
	if len(first.steps) != maxGroupSets {
		t.Errorf("the group has %d SETs, want %d", len(first.steps), maxGroupSets)
	}
	groups.close(alice)
	if g, leads := groups.join(1, alice, small); g == first || !leads {
		t.Error("a SET joined a closed group")
	}
}

// An overloadedKeyspace serves reads, and rejects every update.
type overloadedKeyspace struct{ fullKeyspace }

// Update implements client.Keyspace.
func (*overloadedKeyspace) Update(context.Context, []client.Change, *client.UpdateOptions) (client.Version, error) {
	return client.Version{}, client.ErrOverloaded
}

// A leader whose time is up does not fail the SETs of the other connections.
func TestGroupOutlivesTheTimeoutOfItsLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeServer(t, &fakeNode{&overloadedKeyspace{}})
		_, far := net.Pipe()
		leader := newConn(s, far, 1)
		defer leader.abort(nil)
		leader.api, leader.received = s.api, time.Now().Add(-s.opts.Timeout)
		settled, err := leader.commitGroup([]client.Change{{Verb: client.VerbPut, Key: "a"}, {Verb: client.VerbPut, Key: "b"}})
		if settled || !isRetryable(err) {
			t.Errorf("got settled = %v and %v, want an overload that each connection retries", settled, err)
		}
	})
}
