//go:build integration

package etcd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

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

	running struct {
		sync.Mutex
		all []*exec.Cmd
	}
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

func startEtcd() (*cluster, error) {
	ports, err := freePorts(2)
	if err != nil {
		return nil, err
	}
	at, peer := "http://"+ports[0], "http://"+ports[1]
	return await("etcd", []string{ports[0]}, launch("etcd",
		"--name=e", "--data-dir="+filepath.Join(binDir, "etcd.data"), "--listen-client-urls="+at, "--advertise-client-urls="+at,
		"--listen-peer-urls="+peer, "--initial-advertise-peer-urls="+peer, "--initial-cluster=e="+peer, "--log-level=fatal", "--unsafe-no-fsync"))
}

func startRedis() (*cluster, error) {
	ports, err := freePorts(1)
	if err != nil {
		return nil, err
	}
	_, port, _ := net.SplitHostPort(ports[0])
	err = launch("redis-server", "--port", port, "--bind", "127.0.0.1", "--save", "", "--appendonly", "no", "--dir", binDir, "--loglevel", "warning", "--notify-keyspace-events", "KEA")
	return &cluster{name: "redis", redis: ports}, err
}

func startMeshkv() (*cluster, error) {
	const members = 3
	ports, err := freePorts(4 * members)
	if err != nil {
		return nil, err
	}
	var failed error
	for i := range members {
		name := fmt.Sprintf("n%d", i+1)
		failed = errors.Join(failed, launch("meshkv", "agent", "--name="+name, "--durability=memory", "--bind="+ports[i],
			"--join="+strings.Join(ports[:members], ","), "--http="+ports[members+i], "--etcd="+ports[2*members+i], "--redis="+ports[3*members+i], "--server", "--bootstrap-servers=n1,n2,n3", "--log-level=warn"))
	}
	c, err := await("meshkv", ports[2*members:3*members], failed)
	if err == nil {
		c.redis, c.api = ports[3*members:], ports[members]
	}
	return c, err
}

func launch(program string, args ...string) error {
	cmd := exec.Command(program, args...)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	running.Lock()
	defer running.Unlock()
	if err := cmd.Start(); err != nil {
		return err
	}
	running.all = append(running.all, cmd)
	return nil
}

func stopAll() {
	running.Lock()
	defer running.Unlock()
	for _, cmd := range running.all {
		cmd.Process.Signal(syscall.SIGTERM)
	}
	for _, cmd := range running.all {
		cmd.Wait()
	}
}

// await waits until every endpoint serves reads, and returns them as a cluster. If err
// is not nil, it returns err.
func await(name string, endpoints []string, err error) (*cluster, error) {
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, e := range endpoints {
		c, err := clientv3.New(clientv3.Config{Endpoints: []string{e}, Context: ctx, Logger: zap.NewNop()})
		if err != nil {
			return nil, err
		}
		defer c.Close()
		for {
			if _, err = c.Get(ctx, "health"); err == nil {
				break
			}
			if ctx.Err() != nil {
				return nil, fmt.Errorf("%s at %s: %w", name, e, err)
			}
			time.Sleep(50 * time.Millisecond)
		}
	}
	return &cluster{name: name, endpoints: endpoints}, nil
}

// freePorts returns n free loopback addresses. The ports are below the kernel's
// ephemeral range, so an outgoing connection cannot take one before the server binds
// it.
func freePorts(n int) (addrs []string, err error) {
	for range 100 * n {
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", 10_000+rand.IntN(22_000)))
		if err != nil {
			continue // in use
		}
		defer l.Close()
		if addrs = append(addrs, l.Addr().String()); len(addrs) == n {
			return addrs, nil
		}
	}
	return nil, errors.New("not enough free ports")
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
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Stdin = strings.NewReader(stdin)
	var out, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &stderr
	if err := cmd.Run(); err != nil {
		return out.String(), fmt.Errorf("%s: %w: %s", name, err, stderr.String())
	}
	return out.String(), nil
}
