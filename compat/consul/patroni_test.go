//go:build integration

package consul

import (
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/hashicorp/consul/api"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
	"github.com/meshkv/meshkv/compat/internal/suite"
)

const patroniConfig = `
scope: pg
name: %[1]s
restapi: {listen: "%[2]s", connect_address: "%[2]s"}
consul: {host: "%[3]s", register_service: true, service_check_interval: 1s}
bootstrap:
  dcs: {ttl: 60, loop_wait: 1, retry_timeout: 20}
  initdb: [no-sync]
  pg_hba: ["host all all 127.0.0.0/8 trust", "host replication all 127.0.0.0/8 trust"]
postgresql:
  listen: "%[4]s"
  connect_address: "%[4]s"
  bin_dir: %[5]s
  data_dir: %[6]s/data
  pgpass: %[6]s/pgpass
  basebackup: [no-sync, {checkpoint: fast}]
  parameters: {unix_socket_directories: "%[6]s", fsync: "off", shared_buffers: 16MB}
  authentication:
    superuser: {username: postgres, password: test}
    replication: {username: replicator, password: test}
`

// startPatroni runs a PostgreSQL server under Patroni, as the user postgres. The returned
// function shuts it down gracefully.
func startPatroni(t *testing.T, name, binDir string, n *testbed.Node) (stop func()) {
	owner, err := user.Lookup("postgres")
	check(t, err)
	uid, _ := strconv.Atoi(owner.Uid) // IDs are numeric on Linux
	gid, _ := strconv.Atoi(owner.Gid)
	dir, err := os.MkdirTemp("", "patroni") // other users cannot enter t.TempDir
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	check(t, os.Chown(dir, uid, gid))

	cmd := exec.Command("patroni", writeFile(t, dir, "patroni.yml", fmt.Sprintf(patroniConfig, name, newAddr(t), n.HTTP(), newAddr(t), binDir, dir)))
	cmd.Dir, cmd.Env = dir, []string{"PATH=/usr/bin:/bin", "HOME=" + dir}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}}
	p := suite.Background(t, cmd)
	// PostgreSQL leaves Patroni's process group, so only Patroni can stop it.
	stop = func() {
		_ = p.Signal(syscall.SIGTERM) // fails only if Patroni has exited
		<-p.Done()
	}
	t.Cleanup(stop)
	return stop
}

func TestPatroni(t *testing.T) {
	suite.Needs(t, "patroni")
	needsRoot(t, "to run PostgreSQL as the user postgres")
	installed, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb") // the pattern is valid
	if len(installed) == 0 {
		t.Skip("SKIPPED, NOT TESTED: PostgreSQL is not installed")
	}
	onBoth(t, func(t *testing.T, c *testbed.Cluster) {
		observer := c.Nodes[0].Client
		withRole := func(tag string) func() string {
			return func() string {
				entries, _, err := observer.Health().Service("pg", tag, true, nil)
				if err != nil {
					return err.Error()
				}
				return each(func(e *api.ServiceEntry) string { return e.Service.ID })(entries)
			}
		}
		stopFirst := startPatroni(t, "first", filepath.Dir(installed[0]), c.Nodes[1])
		suite.Eventually(t, "primary", "pg/first", withRole("primary"))
		startPatroni(t, "second", filepath.Dir(installed[0]), c.Nodes[2])
		suite.Eventually(t, "replica", "pg/second", withRole("replica"))

		stopFirst()
		suite.Eventually(t, "primary after the failover", "pg/second", withRole("primary"))
		leader, _, err := observer.KV().Get("service/pg/leader", nil)
		check(t, err)
		expect(t, "leader key", string(leader.Value), "second")
	})
}
