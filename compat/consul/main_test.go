//go:build integration

package consul

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
)

var meshkvBinary = flag.String("meshkv", "", "path of the meshkv binary to test (default: build it)")

func TestMain(m *testing.M) {
	// The tests mostly wait for other processes, so run all of them at once.
	if err := flag.Set("test.parallel", "32"); err != nil {
		panic(err)
	}
	flag.Parse()
	run := buildAndIsolate
	if testbed.Isolated() {
		run = func() (int, error) { return runTests(m) }
	}
	code, err := run()
	switch {
	case errors.Is(err, testbed.ErrNoNamespace):
		fmt.Fprintln(os.Stderr, "SKIPPED, NOT TESTED:", err)
	case err != nil:
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

// buildAndIsolate builds the Go programs, which may need the network, and then reruns
// the tests in a namespace without one.
func buildAndIsolate() (int, error) {
	bin, err := os.MkdirTemp("", "meshkv-compat-bin")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(bin)
	if err := errors.Join(installMeshkv(bin), installConsulTemplate(bin)); err != nil {
		return 0, err
	}
	if err := os.Setenv("PATH", bin+string(filepath.ListSeparator)+os.Getenv("PATH")); err != nil {
		return 0, err
	}
	return testbed.Isolate()
}

func installMeshkv(bin string) error {
	target := filepath.Join(bin, "meshkv")
	if *meshkvBinary != "" {
		path, err := filepath.Abs(*meshkvBinary)
		return errors.Join(err, os.Symlink(path, target))
	}
	if out, err := exec.Command("go", "-C", "../..", "build", "-o", target, "./cmd/meshkv").CombinedOutput(); err != nil {
		return fmt.Errorf("build meshkv: %w\n%s", err, out)
	}
	return nil
}

func installConsulTemplate(bin string) error {
	out, err := exec.Command("go", "tool", "-n", "consul-template").Output() // builds it if needed
	if err != nil {
		return fmt.Errorf("build consul-template: %w", err)
	}
	return os.Symlink(strings.TrimSpace(string(out)), filepath.Join(bin, "consul-template"))
}

// shared returns the cluster of each product that the client tests share: one server and
// two other agents. The first test that needs a cluster starts it.
var shared = make(map[testbed.Product]func() (*testbed.Cluster, error))

func runTests(m *testing.M) (int, error) {
	if err := testbed.RaiseLoopback(); err != nil {
		return 0, fmt.Errorf("bring up the loopback interface: %w", err)
	}
	products := []testbed.Product{testbed.Consul, testbed.Meshkv}
	started := make(chan *testbed.Cluster, len(products))
	for _, p := range products {
		shared[p] = sync.OnceValues(func() (*testbed.Cluster, error) {
			c, err := testbed.Start(p, testbed.Shape{Servers: 1, Agents: 2})
			if err == nil {
				started <- c
			}
			return c, err
		})
	}
	code := m.Run()
	close(started)
	for c := range started {
		if code != 0 {
			fmt.Fprint(os.Stderr, c.Logs())
		}
		c.Stop()
	}
	return code, nil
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
		needs(t, "consul")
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
