package incarnation

import (
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/keyspace"
)

func TestAbsencePublisher(t *testing.T) {
	for _, self := range []string{"old-version", "failed", "oldest", "young"} {
		got := isAbsencePublisher(self, []mesh.Member{
			{Name: "old-version", Inc: 1, Level: absencesLevel - 1, Status: mesh.StatusAlive},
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
	var log strings.Builder
	a := absences{cfg: &SealerConfig{Logger: slog.New(slog.NewTextHandler(&log, nil))}}
	for _, step := range []struct{ absent, warnings int }{{maxAbsences, 0}, {maxAbsences + 1, 1}, {maxAbsences + 2, 1}} {
		since := make(map[hex64]int64)
		for i := range step.absent {
			since[hex64(i)] = int64(i)
		}
		a.truncate(since)
		_, hasOldest := since[0]
		if got := strings.Count(log.String(), "force-leave"); got != step.warnings || len(since) != maxAbsences || !hasOldest {
			t.Errorf("%d absent: %d warnings, want %d; %d entries kept, including the oldest: %v", step.absent, got, step.warnings, len(since), hasOldest)
		}
	}
}
