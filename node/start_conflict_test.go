package node_test

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A node with a slow disk can learn that its name is taken before Start has finished. Start must report the conflict, not the
// failure of whichever step the resulting shutdown interrupted.
func TestStartReportsNameConflictOnSlowDisk(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		first := c.Form(nodetest.Shape{Agents: 2})[0]
		time.Sleep(time.Minute)
		second := c.NewMachineOn(c.Net.Host("second"), node.Config{
			Name: first.Name(), Cluster: first.Config.Cluster, Insecure: first.Config.Insecure, Join: []string{first.JoinAddr(false)},
		})
		second.Config.Fsync = func(*os.File) error {
			time.Sleep(5 * time.Second)
			return nil
		}
		if err := second.TryStart(); !errors.Is(err, mesh.ErrNameTaken) {
			t.Errorf("Start = %v, want ErrNameTaken", err)
		}
	})
}
