package group

import (
	"testing"

	"github.com/hashicorp/raft"
)

func TestTransferSkipsFollowerThatHasNotAnswered(t *testing.T) {
	var all transfers
	candidates := []Server{{ID: "a"}, {ID: "b"}}
	for i, step := range []struct {
		term, a, b uint64 // the leader's log ends at 10
		want       string
	}{{1, 5, 7, "b"}, {1, 5, 7, "a"}, {1, 5, 7, ""}, {1, 6, 7, "a"}, {2, 6, 7, "b"}, {2, 6, 10, "b"}, {2, 6, 10, "b"}} {
		followers := map[raft.ServerID]follower{"a": {match: step.a}, "b": {match: step.b}}
		if got, _ := all.begin(step.term, 10, followers, candidates); got.ID != step.want {
			t.Errorf("step %d: got %q, want %q", i, got.ID, step.want)
		}
	}
}
