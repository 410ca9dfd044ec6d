//go:build integration

package consul

import (
	"flag"
	"os"
	"sync"
	"testing"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
	"github.com/meshkv/meshkv/compat/internal/suite"
)

func TestMain(m *testing.M) {
	// The tests mostly wait for other processes, so run all of them at once.
	if err := flag.Set("test.parallel", "32"); err != nil {
		panic(err)
	}
	os.Setenv("CHECKPOINT_DISABLE", "1") // HashiCorp's programs must not check for updates
	suite.Main(suite.Options{Tools: map[string]string{"consul-template": "github.com/hashicorp/consul-template"}}, m.Run)
}

// shared returns the cluster of each product that the client tests share: one server and
// two other agents. The first test that needs a cluster starts it.
var shared = map[testbed.Product]func() (*testbed.Cluster, error){
	testbed.Consul: startOnce(testbed.Consul),
	testbed.Meshkv: startOnce(testbed.Meshkv),
}

func startOnce(p testbed.Product) func() (*testbed.Cluster, error) {
	return sync.OnceValues(func() (*testbed.Cluster, error) { return testbed.Start(p, testbed.Shape{Servers: 1, Agents: 2}) })
}

// needsLong skips the test unless it runs as part of the campaign.
func needsLong(t *testing.T) {
	t.Helper()
	if os.Getenv("MESH_LONG") == "" {
		t.Skip(`runs in "make campaign" (MESH_LONG=1)`)
	}
}

// forBoth is like forEachProduct, but runs in parallel with the other tests.
func forBoth(t *testing.T, scenario func(t *testing.T, p testbed.Product)) {
	t.Parallel()
	forEachProduct(t, scenario)
}

// forEachProduct runs a scenario for meshkv. In the campaign, it first runs the scenario
// for real Consul, which shows that the scenario is correct.
func forEachProduct(t *testing.T, scenario func(t *testing.T, p testbed.Product)) {
	t.Run("consul", func(t *testing.T) {
		needsLong(t)
		suite.Needs(t, "consul")
		scenario(t, testbed.Consul)
	})
	t.Run("meshkv", func(t *testing.T) { scenario(t, testbed.Meshkv) })
}

// onBoth is like forBoth, for a scenario that uses the shared cluster.
func onBoth(t *testing.T, scenario func(t *testing.T, c *testbed.Cluster)) {
	forBoth(t, func(t *testing.T, p testbed.Product) {
		c, err := shared[p]()
		if err != nil {
			t.Fatal(err)
		}
		scenario(t, c)
	})
}
