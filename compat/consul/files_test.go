//go:build integration

package consul

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
	"github.com/meshkv/meshkv/compat/internal/suite"
)

// restartWith restarts a meshkv agent with additional flags.
func restartWith(t *testing.T, n *testbed.Node, flags ...string) {
	check(t, n.Stop())
	n.Args = append(n.Args, flags...)
	check(t, n.Start())
	suite.Await(t, "the restart", func() error {
		_, _, err := n.Client.KV().Get("ready", nil)
		return err
	})
}

// Both "consul reload" and SIGHUP apply service files, and a script does not outlive its agent.
func TestReloadAndScripts(t *testing.T) {
	t.Parallel()
	suite.Needs(t, "consul")
	dir := t.TempDir()
	writeFile(t, dir, "web.hcl", `service { name = "web" check { args = ["sh", "-c", "echo slow; exit 1"] interval = "1h" } }`)
	c, err := testbed.Start(testbed.Meshkv, testbed.Shape{Servers: 1})
	check(t, err)
	n := c.Nodes[0]
	restartWith(t, n, "--service-files", dir, "--script-checks")
	awaitCheck := func(id, want string) {
		t.Helper()
		suite.Eventually(t, id, want, func() string {
			all, err := n.Client.Agent().Checks()
			if err != nil || all[id] == nil {
				return fmt.Sprint(all, err)
			}
			return all[id].Type + " " + all[id].Status + " " + all[id].Output
		})
	}
	awaitCheck("service:web", "script warning slow\n")

	writeFile(t, dir, "db.json", "{\n\"service\": {\"name\": \"db\",}}")
	if out, err := output(t, "consul", "reload", "-http-addr", n.HTTP()); err == nil || !strings.Contains(out+err.Error(), "db.json: line 2") {
		t.Errorf("reload of a broken file: %v: %s", err, out)
	}
	writeFile(t, dir, "db.json", `{"service": {"name": "db", "check": {"args": ["true"], "interval": "1h"}}}`)
	mustOutput(t, "consul", "reload", "-http-addr", n.HTTP())
	awaitCheck("service:db", "script passing ")

	// The FIFO ends when the last process that has inherited it is gone.
	fifo := filepath.Join(dir, "fifo")
	check(t, syscall.Mkfifo(fifo, 0o600))
	writeFile(t, dir, "hang.hcl", `check { name = "hang" args = ["sh", "-c", "trap '' TERM; exec 3>`+fifo+`; sleep 600 & echo >&3; wait"] timeout = "10m" }`)
	check(t, n.Process().Signal(syscall.SIGHUP))
	read := make(chan error, 2)
	go func() {
		f, err := os.Open(fifo)
		for ; err == nil; read <- err {
			_, err = f.Read(make([]byte, 1))
		}
		f.Close()
	}()
	check(t, receive(t, "the start of the script", read))
	n.Kill()
	receive(t, "the end of the script's processes", read)
}

// The lock of a killed agent's client passes on long before its session's TTL ends.
func TestLockFailover(t *testing.T) {
	forBoth(t, func(t *testing.T, p testbed.Product) {
		c, err := testbed.Start(p, testbed.Shape{Servers: 1, Agents: 2})
		check(t, err)
		defer c.Stop()
		if p == testbed.Meshkv {
			restartWith(t, c.Nodes[1], "--consul-node-timeout", "6s")
		}
		lock := func(n *testbed.Node) <-chan struct{} {
			l, err := n.Client.LockOpts(&api.LockOptions{Key: "lock", SessionOpts: &api.SessionEntry{TTL: "1h", LockDelay: time.Millisecond}})
			check(t, err)
			lost, err := l.Lock(t.Context().Done())
			check(t, err)
			return lost
		}
		lost := lock(c.Nodes[1])
		start := time.Now()
		c.Nodes[1].Kill()
		receive(t, "the loss of the lock", lost)
		suite.Await(t, "the release of the lock", func() error {
			pair, _, err := c.Nodes[2].Client.KV().Get("lock", nil)
			if err == nil && pair.Session != "" {
				err = errors.New("the lock is held")
			}
			return err
		})
		t.Logf("the lock was free %.1f s after the kill", time.Since(start).Seconds())
		lock(c.Nodes[2])
	})
}
