package node_test

import (
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// The leader s1 and s3 commit a write. s3 then returns from an older copy of its disk, and forms a
// quorum with s2. Only s1 can notice the loss.
func TestRolledBackVoterCausesWarning(t *testing.T) {
	t.Parallel()
	for name, restarts := range map[string]bool{"the witness restarts": true, "the witness is cut off": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				all := c.Form(nodetest.Shape{Servers: 3})
				c.CreateStrong("st", 3)
				leader := must(all[0].Node.StrongInfo(t.Context(), "st")).Leader
				at := slices.IndexFunc(all, func(m *nodetest.Machine) bool { return m.Name() == leader })
				s1, s2, s3 := all[at], all[(at+1)%3], all[(at+2)%3]
				mustPut(t, open(t, s1, "st"), "k", "old", nil)
				warns := func() bool {
					return slices.ContainsFunc(must(s1.Node.Status(t.Context())).Problems(), func(p problem.Problem) bool { return p.Code == problem.WritesLost })
				}
				nodetest.Settle(2 * time.Second)
				old := s3.Disk.Snapshot()
				s2.Stop()
				mustPut(t, open(t, s1, "st"), "k", "lost", nil)
				nodetest.Settle(2 * time.Second)
				if warns() {
					t.Fatal("s1 warns before the rollback")
				}

				c.Net.Isolate(s1.Name())
				s3.Crash()
				if restarts {
					s1.Crash()
				}
				s3.Disk.RollBack(old)
				s2.Start()
				s3.Start()
				nodetest.AwaitNil(t, func() error { _, err := open(t, s2, "st").Put(t.Context(), "other", []byte("new"), nil); return err })
				c.Net.Heal()
				if restarts {
					s1.Start()
				}
				nodetest.Await(t, "s1 warns", warns)
				nodetest.Await(t, "the replicas are equal", func() bool {
					got, err := s1.Node.CompareReplicas(t.Context(), "st")
					return err == nil && got.Equal && len(localEntries(t, s1, "st")) == 2
				})
			})
		})
	}
}
