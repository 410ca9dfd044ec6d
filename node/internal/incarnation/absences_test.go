package incarnation

import (
	"testing"

	"github.com/meshkv/meshkv/gossip/mesh"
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
