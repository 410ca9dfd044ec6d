package swim

import (
	"errors"
	"net"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/memberlist"
)

// A fakeAliveDelegate stands in for serf's delegate. It counts its calls and returns a
// fixed error.
type fakeAliveDelegate struct {
	calls  int
	refuse error
}

func (d *fakeAliveDelegate) NotifyAlive(*memberlist.Node) error {
	d.calls++
	return d.refuse
}

// An accepted alive message reaches the wrapped delegate once. Any change to it reaches
// the delegate again.
func TestAliveCacheSkipsAcceptedMembers(t *testing.T) {
	delegate := &fakeAliveDelegate{refuse: errors.New("refused")}
	var admissions atomic.Uint64
	cache := newAliveCache(delegate, &admissions)
	member := func(host byte, port uint16, tags string) *memberlist.Node {
		return &memberlist.Node{Name: "a", Addr: net.IPv4(10, 0, 0, host), Port: port, Meta: []byte(tags)}
	}
	first := member(1, 1, "tags")
	for _, c := range []struct {
		what   string
		before func()
		node   *memberlist.Node
		asked  bool
	}{
		{"refused", nil, first, true},
		{"refused again", nil, first, true},
		{"accepted", func() { delegate.refuse = nil }, first, true},
		{"again", nil, first, false},
		{"other tags", nil, member(1, 1, "more"), true},
		{"the former tags", nil, first, true},
		{"another port", nil, member(1, 2, "tags"), true},
		{"another host", nil, member(2, 2, "tags"), true},
		{"another cluster", func() { admissions.Add(1) }, member(2, 2, "tags"), true},
		{"again", nil, member(2, 2, "tags"), false},
	} {
		if c.before != nil {
			c.before()
		}
		before := delegate.calls
		if err := cache.NotifyAlive(c.node); !errors.Is(err, delegate.refuse) {
			t.Errorf("%s: got %v, want %v", c.what, err, delegate.refuse)
		}
		if asked := delegate.calls > before; asked != c.asked {
			t.Errorf("%s: delegate called = %v, want %v", c.what, asked, c.asked)
		}
	}
}
