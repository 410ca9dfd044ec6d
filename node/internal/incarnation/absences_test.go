package incarnation

import (
	"slices"
	"testing"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/peers"
)

func TestAbsencePublisher(t *testing.T) {
	for _, self := range []string{"old-version", "failed", "oldest", "young"} {
		got := isAbsencePublisher(self, []*peers.Member{
			{Name: "old-version", Inc: 1, Level: protocol.Absences - 1, Status: mesh.StatusAlive},
			{Name: "failed", Inc: 2, Level: mesh.LatestLevel(), Status: mesh.StatusFailed},
			{Name: "young", Inc: 4, Level: mesh.LatestLevel(), Status: mesh.StatusAlive},
			{Name: "oldest", Inc: 3, Level: mesh.LatestLevel(), Status: mesh.StatusAlive},
		})
		if got != (self == "oldest") {
			t.Errorf("%s publishes: %v", self, got)
		}
	}
}

func TestUnreportedMembersAreAskedForWhileItHelps(t *testing.T) {
	owners := keyspace.NewOwners()
	owners.Set(1, keyspace.Owner{Name: "found", State: crdt.OwnerAlive})
	for _, c := range []struct {
		name      string
		last, now unreportedMembers
		want      []crdt.Inc
	}{
		{"new", nil, unreportedMembers{2: true}, []crdt.Inc{2}},
		{"asked in vain", unreportedMembers{2: true}, unreportedMembers{2: true}, nil},
		{"asked in vain, and a new one", unreportedMembers{2: true}, unreportedMembers{2: true, 3: true}, []crdt.Inc{3}},
		{"the last answer helped", unreportedMembers{1: true, 2: true}, unreportedMembers{2: true}, []crdt.Inc{2}},
		{"all found", unreportedMembers{1: true}, nil, nil},
	} {
		if got := c.now.worthAsking(c.last, owners); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func TestTooManyAbsencesAreReported(t *testing.T) {
	s := NewSealer(SealerConfig{})
	for _, step := range []struct{ absent, warnings int }{{1199, 0}, {1200, 1}, {maxAbsences + 1, 1}, {1, 0}} {
		since := make(map[hex64]int64)
		for i := range step.absent {
			since[hex64(i)] = int64(i)
		}
		s.absent.truncate(since)
		if _, hasOldest := since[0]; len(since) != min(step.absent, maxAbsences) || !hasOldest {
			t.Errorf("%d absent: %d entries kept, including the oldest: %v", step.absent, len(since), hasOldest)
		}
		if n, _ := s.Absent(); n != step.absent || len(s.Warnings()) != step.warnings || s.Stalled() != 0 {
			t.Errorf("%d absent: counted %d, with %d stalled keyspaces and the warnings %v", step.absent, n, s.Stalled(), s.Warnings())
		}
	}
}
