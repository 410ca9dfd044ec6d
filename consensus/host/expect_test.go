package host

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// A modelServer runs the rounds of bootstrapExpected, one request at a time.
type modelServer struct {
	mine    proposal
	unasked []*modelServer
	answers []proposal
	table   string
}

// While servers start and their requests interleave in any order, all end up with one table. A
// server asks all that were running when its round began, so the later of two always asks the other.
func TestProposalsYieldOneTable(t *testing.T) {
	for seed := range tier.Size(2000, 100_000) {
		r := rand.New(rand.NewPCG(uint64(seed), 0))
		var running []*modelServer
		names := r.Perm(3 + r.IntN(5))
		undecided := func(s *modelServer) bool { return s.table == "" }
		for step := 0; len(names) > 0 || slices.ContainsFunc(running, undecided); step++ {
			if step > 100_000 {
				t.Fatalf("seed %d: the servers never agree", seed)
			}
			if len(running) == 0 || len(names) > 0 && r.IntN(20) == 0 {
				s := &modelServer{mine: proposal{Self: placement.Identity{Name: fmt.Sprint(names[0])}, Expect: 3}, unasked: slices.Clone(running)}
				running, names = append(running, s), names[1:]
			}
			switch s := running[r.IntN(len(running))]; {
			case s.table != "":
			case len(s.unasked) > 0:
				s.table, s.answers, s.unasked = s.unasked[0].table, append(s.answers, s.unasked[0].mine), s.unasked[1:]
			default:
				next, voters, _ := s.mine.advance(s.answers)
				if voters != nil {
					s.table = placement.ClusterID(voters)
				}
				s.mine, s.answers = next, nil
				s.unasked = slices.DeleteFunc(slices.Clone(running), func(o *modelServer) bool { return o == s })
			}
		}
		if slices.ContainsFunc(running, func(s *modelServer) bool { return s.table != running[0].table }) {
			t.Fatalf("seed %d: the servers created different tables", seed)
		}
	}
}

func TestProposalRejectsOtherExpectation(t *testing.T) {
	self := placement.Identity{Name: "a"}
	p := proposal{Self: self, Expect: 1, Servers: []placement.Identity{self}}
	if _, voters, err := p.advance([]proposal{{Self: placement.Identity{Name: "b"}, Expect: 3}}); voters != nil || err == nil {
		t.Errorf("got voters %v and error %v, want only an error", voters, err)
	}
}
