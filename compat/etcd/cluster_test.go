//go:build integration

package etcd

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/meshkv/meshkv/compat/internal/suite"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/freeport"
)

func TestMain(m *testing.M) {
	suite.Main(suite.Options{OptionalIsolation: true, Tools: map[string]string{
		"etcd":    "go.etcd.io/etcd/server/v3",
		"etcdctl": "go.etcd.io/etcd/etcdctl/v3",
		"etcdutl": "go.etcd.io/etcd/etcdutl/v3",
	}}, m.Run)
}

// A cluster is the set of servers that a client is tested against: etcd, Redis or
// meshkv.
type cluster struct {
	name      string
	endpoints []string // etcd protocol addresses
	redis     []string // Redis protocol addresses
	api       string   // meshkv API address; empty for the others
}

// Each cluster is started by the first test that needs it, and runs until all tests
// have finished.
var (
	realEtcd      = sync.OnceValues(startEtcd)
	realRedis     = sync.OnceValues(startRedis)
	meshkvCluster = sync.OnceValues(startMeshkv)
)

// both returns the reference etcd and the meshkv cluster, in that order.
func both(t *testing.T) []*cluster {
	t.Helper()
	var all []*cluster
	for _, start := range []func() (*cluster, error){realEtcd, meshkvCluster} {
		c, err := start()
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, c)
	}
	return all
}

// onBoth runs a scenario against the real etcd and then against meshkv. If it fails on
// etcd, the scenario itself is wrong, and meshkv is not tried.
func onBoth(t *testing.T, scenario func(t *testing.T, c *cluster)) { onEach(t, realEtcd, scenario) }

func onEach(t *testing.T, reference func() (*cluster, error), scenario func(t *testing.T, c *cluster)) {
	for _, start := range []func() (*cluster, error){reference, meshkvCluster} {
		c, err := start()
		if err != nil {
			t.Fatal(err)
		}
		if !t.Run(c.name, func(t *testing.T) { scenario(t, c) }) {
			return
		}
	}
}

func startEtcd() (*cluster, error) { return startEtcdIn("etcd", filepath.Join(suite.Dir(), "etcd")) }

// startEtcdIn starts a real etcd with one member on the given data directory.
func startEtcdIn(name, data string) (*cluster, error) {
	addrs, err := freeport.Addrs(2)
	if err != nil {
		return nil, err
	}
	at, peer := "http://"+addrs[0], "http://"+addrs[1]
	d := suite.NewServer(name, "etcd", "--name=e", "--data-dir="+data, "--listen-client-urls="+at, "--advertise-client-urls="+at,
		"--listen-peer-urls="+peer, "--initial-advertise-peer-urls="+peer, "--initial-cluster=e="+peer, "--log-level=error", "--unsafe-no-fsync")
	if err := d.Start(); err != nil {
		return nil, err
	}
	return &cluster{name: name, endpoints: addrs[:1]}, awaitReads(d, addrs[0])
}

func startRedis() (*cluster, error) {
	addr, err := suite.StartRedis("--notify-keyspace-events", "KEA")
	return &cluster{name: "redis", redis: []string{addr}}, err
}

func startMeshkv() (*cluster, error) {
	const members = 3
	mesh, err := suite.NewCluster(agents.Options{Agents: members, Servers: members, Flags: []string{"--durability=memory", "--log-level=warn"}})
	if err != nil {
		return nil, err
	}
	addrs, err := freeport.Addrs(2 * members)
	if err != nil {
		return nil, err
	}
	c := &cluster{name: "meshkv", endpoints: addrs[:members], redis: addrs[members:], api: mesh.Agents[0].API}
	for i, a := range mesh.Agents {
		a.Flags = append(a.Flags, "--etcd", c.endpoints[i], "--redis", c.redis[i])
	}
	if err := mesh.Start(context.Background()); err != nil {
		return nil, err
	}
	for i, a := range mesh.Agents {
		if err := awaitReads(&a.Daemon, c.endpoints[i]); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// awaitReads waits until d serves reads at the given etcd endpoint.
func awaitReads(d *agents.Daemon, endpoint string) error {
	cli, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()})
	if err != nil {
		return err
	}
	defer cli.Close()
	return d.Await(context.Background(), agents.Timeout, "a read", func(ctx context.Context) error {
		_, err := cli.Get(ctx, "health")
		return err
	})
}

// client returns an etcd client for all endpoints of c.
func (c *cluster) client(t *testing.T) *clientv3.Client {
	t.Helper()
	cli, err := clientv3.New(clientv3.Config{Endpoints: c.endpoints, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cli.Close() })
	return cli
}

// etcdctl runs a command against all members of c.
func (c *cluster) etcdctl(t *testing.T, stdin string, args ...string) (string, error) {
	t.Helper()
	return command(t, stdin, "etcdctl", append([]string{"--endpoints=" + strings.Join(c.endpoints, ",")}, args...)...)
}

// command runs a program and returns its standard output. An error includes its
// standard error.
func command(t *testing.T, stdin, name string, args ...string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(testContext(t), name, args...)
	cmd.Stdin = strings.NewReader(stdin)
	var out, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &stderr
	if err := cmd.Run(); err != nil {
		return out.String(), fmt.Errorf("%s: %w: %s", name, err, stderr.String())
	}
	return out.String(), nil
}
