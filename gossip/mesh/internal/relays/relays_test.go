package relays

import (
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/paths"
	"github.com/meshkv/meshkv/gossip/overlay"
)

var epoch = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

var (
	near    = Link{Open: true, Active: true, Distance: time.Millisecond}
	far     = Link{Open: true, Active: true, Distance: 300 * time.Millisecond}
	stalled = Link{Open: true, Stalled: true, Distance: time.Millisecond}
)

type linkTable map[string]Link

func (t linkTable) get(name string) Link { return t[name] }

func expect(t *testing.T, what string, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// The encoding is a wire format.
func TestTag(t *testing.T) {
	for encoded, tag := range map[string]Tag{
		"":        {},
		"1.z.10":  {Relays: []uint64{1, 35, 36}},
		"-.1":     {Relays: []uint64{1}, NATExpected: true},
		"+.-.1.2": {Relays: []uint64{1, 2}, NATExpected: true, Partial: true},
	} {
		if got := tag.String(); got != encoded {
			t.Errorf("%+v is encoded as %q, want %q", tag, got, encoded)
		}
		if got := ParseTag(encoded); got.String() != encoded {
			t.Errorf("%q is decoded as %+v, want %+v", encoded, got, tag)
		}
	}
	for tag, want := range map[string]int{".": 0, "!": 0, "zzzzzzzzzzzzzzzzzzzz": 0, "1.2.3.4.5": Max} {
		if got := ParseTag(tag).Relays; len(got) != want {
			t.Errorf("%q has the relays %v, want %d", tag, got, want)
		}
	}
	if got := ID("a"); got != 0xd24ec4f1a98c6e5b {
		t.Errorf("the ID of a is %x", got)
	}
}

func TestUnreliableCandidatesOnlyFillUp(t *testing.T) {
	expect(t, "enough", Candidates("m", []string{"a", "b", "c"}, []string{"x"}), "a", "b", "c")
	if got := Candidates("m", []string{"a"}, []string{"x", "y", "z"}); len(got) != Max || got[0] != "a" {
		t.Errorf("got %v, want a and two others", got)
	}
}

func TestChoose(t *testing.T) {
	candidates := []string{"a", "b", "c", "d", "e"}
	for _, tc := range []struct {
		name  string
		links linkTable
		want  []string
	}{
		{"no link", nil, nil},
		{"only linked members", linkTable{"b": near, "other": near}, []string{"b"}},
		{"near before far", linkTable{"a": far, "b": near, "c": far, "d": near, "e": near}, []string{"b", "d", "e"}},
		{"far fills up", linkTable{"a": far, "b": near}, []string{"a", "b"}},
		{"working before stalled", linkTable{"a": stalled, "b": far}, []string{"b"}},
		{"stalled as a last resort", linkTable{"a": stalled}, []string{"a"}},
	} {
		s := NewSelector("m")
		s.Choose(epoch, Need{Candidates: candidates}, tc.links.get)
		expect(t, tc.name, s.Published(), tc.want...)
		expect(t, tc.name+": wanted", s.Wanted(), overlay.Relays("m", candidates, Max)...)
	}
}

func TestUpdates(t *testing.T) {
	s, need := NewSelector("m"), Need{Candidates: []string{"a", "b"}}
	step := func(what string, got, want Change, published ...string) {
		t.Helper()
		if got != want {
			t.Errorf("%s: got %+v, want %+v", what, got, want)
		}
		expect(t, what, s.Published(), published...)
	}
	at := func(intervals time.Duration) time.Time { return epoch.Add(intervals * updateInterval) }
	one, both := linkTable{"a": near}.get, linkTable{"a": near, "b": near}.get

	step("first", s.Choose(at(0), need, one), Change{Tag: true}, "a")
	step("too soon", s.Choose(at(1).Add(-1), need, both), Change{}, "a")
	step("second link", s.Choose(at(1), need, both), Change{Tag: true}, "a", "b")
	step("unchanged", s.Choose(at(2), need, both), Change{}, "a", "b")
	step("all links lost", s.Choose(at(2), need, linkTable{}.get), Change{}, "a", "b")
	need.Direct = []uint64{7}
	step("direct link", s.Choose(at(2), need, both), Change{Direct: true}, "a", "b")
	s.Reset()
	step("new address", s.Choose(at(2), need, both), Change{Tag: true}, "a", "b")
	step("dialable", s.Withdraw(at(3)), Change{Tag: true, Direct: true})
	if s.Tag() != "" || s.Wanted() != nil || s.Direct() != nil {
		t.Errorf("a dialable node has kept %+v", s)
	}
}

func TestMeetingPoints(t *testing.T) {
	s, links := NewSelector("m"), linkTable{"a": near, "b": far, "c": {Open: true}}.get
	var path paths.Peer
	expect(t, "no relays", s.MeetingPoints(epoch, "x", &path, links))
	s.Choose(epoch, Need{Candidates: []string{"a", "b", "c"}}, links)
	expect(t, "nearest", s.MeetingPoints(epoch, "x", &path, links), "a")
	expect(t, "the member is a relay", s.MeetingPoints(epoch, "a", &path, links), "b")
	path.MissedRendezvous(epoch, "a")
	expect(t, "after a failure", s.MeetingPoints(epoch, "x", &path, links), "b")
	path.MissedRendezvous(epoch, "b")
	expect(t, "only a quiet link", s.MeetingPoints(epoch, "x", &path, links), "c")
}
