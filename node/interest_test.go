package node

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/testnet"
)

func TestKeyspaceID(t *testing.T) {
	for _, c := range []struct {
		text string
		id   keyspaceID
		ok   bool
	}{
		{"a", keyspaceID{Name: "a", Gen: 0}, true},
		{"a#1", keyspaceID{Name: "a", Gen: 1}, true},
		{"_members", keyspaceID{Name: "_members", Gen: 0}, true},
		{"a#0", keyspaceID{}, false},
		{"a#01", keyspaceID{}, false},
		{"a#", keyspaceID{}, false},
		{"a#1#2", keyspaceID{}, false},
		{"_other", keyspaceID{}, false},
		{"", keyspaceID{}, false},
		{strings.Repeat("a", 64), keyspaceID{}, false},
	} {
		id, err := parseKeyspaceID(c.text)
		if (err == nil) != c.ok || c.ok && (id != c.id || id.String() != c.text) {
			t.Errorf("%q: got %+v, %v", c.text, id, err)
		}
	}
}

func TestInterest(t *testing.T) {
	for name, i := range map[string]interest{
		"none": {Held: map[keyspaceID]uint64{}},
		"some": {Held: map[keyspaceID]uint64{{Name: "a", Gen: 0}: 3, {Name: "b", Gen: 7}: 1 << 40}, Named: []string{"a", "c"}},
		"all":  {All: true, Held: map[keyspaceID]uint64{{Name: "a", Gen: 2}: 1}, Without: []string{"x", "y"}},
	} {
		frame := appendInterest(nil, i)
		if got, err := parseInterest(frame[2:]); err != nil || !reflect.DeepEqual(got, i) {
			t.Errorf("%s: got %+v, %v", name, got, err)
		}
		for n := 2; n < len(frame); n++ {
			if _, err := parseInterest(frame[2:n]); !errors.Is(err, errFrame) {
				t.Errorf("%s cut to %d bytes: %v", name, n, err)
			}
		}
	}
}

func FuzzInterest(f *testing.F) {
	f.Add(appendInterest(nil, interest{All: true, Held: map[keyspaceID]uint64{{Name: "a", Gen: 2}: 1}, Without: []string{"x"}})[2:])
	f.Fuzz(func(t *testing.T, b []byte) {
		i, err := parseInterest(b)
		if err != nil {
			return
		}
		again, err := parseInterest(appendInterest(nil, i)[2:])
		if err != nil || !reflect.DeepEqual(i, again) {
			t.Errorf("%+v became %+v, %v", i, again, err)
		}
	})
}

// What a peer holds counts for writes that wait for acknowledgements also when its link ends before its record has come.
func TestInterestOutlivesTheLink(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n := started(t, network, Config{Name: "n", HTTP: "off"})
		p := newPeer("peer/1", &mesh.Link{Peer: mesh.Member{Name: "peer", Inc: 1}})
		for _, i := range []interest{{Named: []string{"a"}}, {All: true}} { // the record is the one to say more
			if err := n.spaces.control(p, appendInterest(nil, i)[1:]); err != nil {
				t.Fatal(err)
			}
			if r, known := n.directory.records.Load("peer"); !known || !r.holds("a") || r.holds("b") {
				t.Errorf("after %+v: known %t, %+v", i, known, r)
			}
		}
	})
}
