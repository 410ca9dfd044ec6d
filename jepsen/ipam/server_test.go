//go:build integration

package ipam

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/node"
)

// runAsServer is the environment variable that makes the test binary run as a server. Unlike
// the meshkv binary, it has the race detector if the test does.
const runAsServer = "MESHKV_TEST_IPAM_SERVER"

func TestMain(m *testing.M) {
	if os.Getenv(runAsServer) == "" {
		os.Exit(m.Run())
	}
	fmt.Fprintln(os.Stderr, serve(os.Args[2:]))
	os.Exit(1)
}

// serve runs a server until it fails. It accepts the flags of "meshkv agent" that package
// agents passes.
func serve(args []string) error {
	c := node.Config{Logger: slog.New(slog.NewTextHandler(os.Stderr, nil))}
	flags := flag.NewFlagSet("agent", flag.ExitOnError)
	for name, to := range map[string]*string{"name": &c.Name, "data-dir": &c.DataDir, "bind": &c.Bind, "http": &c.HTTP} {
		flags.StringVar(to, name, "", "")
	}
	for name, to := range map[string]*[]string{"join": &c.Join, "bootstrap-servers": &c.BootstrapServers} {
		flags.Func(name, "", func(list string) error { *to = strings.Split(list, ","); return nil })
	}
	flags.BoolVar(&c.Server, "server", false, "")
	flags.Parse(args) // exits on an error
	n, err := node.Start(context.Background(), c)
	if err != nil {
		return err
	}
	<-n.Done()
	return n.Err()
}

// startServers starts three servers, which are killed when the test ends.
func startServers(t *testing.T) []*agents.Agent {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	c := agents.NewForTest(t, agents.Options{Binary: self, Agents: 3, Servers: 3})
	for i, s := range c.Agents {
		s.Env = []string{runAsServer + "=1", "GORACE=halt_on_error=1"}
		s.Join = []string{c.Agents[(i+1)%3].Mesh, c.Agents[(i+2)%3].Mesh}
	}
	if err := c.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	return c.Agents
}
