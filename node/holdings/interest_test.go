package holdings

import "testing"

func TestInterestEpoch(t *testing.T) {
	all := &Interest{All: true, Held: map[ID]uint64{{"a", 1}: 5}, Without: []string{"x"}}
	for _, c := range []struct {
		i     *Interest
		id    ID
		epoch uint64
		holds bool
	}{
		{nil, ID{"a", 0}, 0, false},
		{nil, ID{"_members", 0}, 0, true},
		{all, ID{"a", 1}, 5, true},
		{all, ID{"a", 0}, 0, false}, // the node has a later generation
		{all, ID{"new", 0}, 0, true},
		{all, ID{"x", 0}, 0, false},
		{&Interest{}, ID{"a", 0}, 0, false},
	} {
		if epoch, holds := c.i.Epoch(c.id); epoch != c.epoch || holds != c.holds {
			t.Errorf("%+v, %v: got %d, %v", c.i, c.id, epoch, holds)
		}
	}
}

// Of two concurrent registry entries, the later one wins, in whichever order they are
// merged.
func TestLifeMerge(t *testing.T) {
	for _, c := range []struct{ a, b, want Life }{
		{Life{Generation: 0}, Life{Generation: 1, Removed: true}, Life{Generation: 1, Removed: true}},
		{Life{Generation: 1}, Life{Generation: 1, Removed: true}, Life{Generation: 1}},
		{Life{Generation: 2, Removed: true}, Life{Generation: 1}, Life{Generation: 2, Removed: true}},
	} {
		if ab, ba := c.a.Merge(c.b), c.b.Merge(c.a); ab != c.want || ba != c.want {
			t.Errorf("%+v and %+v: got %+v and %+v", c.a, c.b, ab, ba)
		}
	}
}
