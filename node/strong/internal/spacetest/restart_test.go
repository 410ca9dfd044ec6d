package spacetest

import (
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// Until it has a leader, a restarted replica knows neither the feature level of its keyspace
// nor the other replicas. It must not conclude that the cluster has old members.
func TestNewFeaturesRightAfterRestart(t *testing.T) {
	localRead := programOf(program.Step{Op: program.OpGet, Key: "k"})
	localRead.Local = true
	for name, call := range map[string]*client.StrongCall{
		"write":      programOf(program.Step{Op: program.OpSet, Key: "k"}),
		"local read": localRead,
		"session":    {Kind: client.CallGrant, TTL: 1000, Spec: client.SessionSpec{Release: true}},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				s1 := c.Form(nodetest.Shape{Servers: 1})[0]
				c.CreateStrong(space, 1)
				s1.Restart()
				if _, err := s1.Node.StrongCall(t.Context(), space, call); err != nil {
					t.Fatal(err)
				}
			})
		})
	}
}
