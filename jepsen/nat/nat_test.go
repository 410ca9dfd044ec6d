//go:build linux && integration

package nat

import (
	"flag"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/jepsen/lab"
)

var (
	watch  = flag.Duration("watch", 0, "how long every node must continuously see all others; if set, a failure must also be detected within 7 s")
	binary = flag.String("bin", "", "meshkv binary (default: build one)")
	third  = flag.String("third", "", "meshkv binary of another version, for node o3 of the unsecured cluster")
)

// prepare skips the test if it cannot create namespaces, and provides the binary.
func prepare(t *testing.T) string {
	if err := lab.Probe(); err != nil {
		t.Skipf("SKIPPED, NOTHING WAS TESTED: %v", err)
	}
	if *binary != "" {
		return *binary
	}
	return built.Path(t)
}

var built agents.SharedBinary

func TestMain(m *testing.M) {
	defer built.Remove()
	m.Run()
}

// In a cluster of three public nodes and two nodes behind each of two NAT routers,
// every node sees all others alive and can read their keys. When a node behind NAT
// loses power, the others detect the failure, and the node rejoins after a restart.
//
//	go test -tags integration -timeout 30m ./jepsen/nat -watch 10m
func TestBehindNAT(t *testing.T) {
	binary := prepare(t)
	for name, secured := range map[string]bool{"open": false, "secured": true} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, binary, secured)
			for _, a := range c.agents {
				c.await(a.Name+" to serve", a.announce)
			}
			c.await("all nodes to see each other", c.checkViews)
			checks, failures := 0, 0
			for end := time.Now().Add(*watch); time.Now().Before(end); time.Sleep(2 * time.Second) {
				checks++
				if err := c.checkViews(t.Context()); err != nil {
					failures++
					t.Errorf("%v before the end: %v", time.Until(end), err)
				}
			}
			t.Logf("checked all nodes %d times, with %d failures", checks, failures)

			victim := c.agents[3]
			victim.cutPower(t)
			took := c.await("the detection of the failure of "+victim.Name, c.checkOneFailed)
			if *watch > 0 && took > 7*time.Second {
				t.Errorf("detecting the failure took %v, want at most 7s", took)
			}
			victim.restorePower(t)
			c.await(victim.Name+" to serve", victim.announce)
			c.await("all nodes to see each other", c.checkViews)
		})
	}
}
