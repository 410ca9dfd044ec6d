//go:build linux && integration

package upgrade

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/jepsen/lab"
)

// A cluster that has finished its upgrade goes back to the last release, node by node and under
// load. It stays one cluster, loses no data, and keeps every feature of that release. The release
// reads the history, the export and the backup that the newer version wrote.
func TestDowngradeToLastRelease(t *testing.T) {
	t.Parallel()
	before, now := released[releases[len(releases)-1].commit].Path(t), current.Path(t)
	c := startCluster(t, lab.Options{Nodes: 4, Servers: 3, Binary: before, Plain: true, Secured: true})
	c.startWorkloads()
	clients := c.startFailoverClients()
	roll := func(n *lab.Node, binary string) {
		c.restart(n, binary)
		c.awaitMembers(c.Nodes)
		c.progress()
		clients.progress()
		c.awaitReady(n)
	}
	for _, n := range c.Nodes {
		roll(n, now)
	}
	first := c.Nodes[0]
	c.checkProtocol(first, releases[len(releases)-1])
	c.meshkv(first, now, "put", "notes/k", "saved", "--acks", "all")
	for _, n := range c.Nodes {
		c.useFeatures(n)
	}
	export, backup := filepath.Join(t.TempDir(), "export"), filepath.Join(t.TempDir(), "backup")
	must(t, os.WriteFile(export, []byte(c.meshkv(first, now, "export", "--all", "--partial")+"\n"), 0o600))
	c.meshkv(first, now, "backup", backup)
	saved := time.Now().UTC().Format(time.RFC3339Nano)
	c.meshkv(first, now, "put", "notes/k", "changed", "--acks", "all")

	for _, n := range slices.Backward(c.Nodes) {
		roll(n, before)
		c.expect(n, "tagged_addresses", "service", "ls", "--local", "-o", "json")
		c.expect(n, `"admin"`, "service", "ls", "--local", "-o", "json") // a named port of serviceWithPorts
		c.useFeatures(n)
		c.useFeatures(first)
	}
	clients.stop()
	c.checkHistories()
	clients.checkWrites()
	downgraded := time.Now().UTC().Format(time.RFC3339Nano)
	c.meshkv(first, before, "put", "notes/k", "changed again", "--acks", "all")
	if got := c.meshkv(first, before, "get", "notes/k", "--at", downgraded); got != "changed" {
		t.Errorf("the history has %q, want the value at the time of the downgrade", got)
	}
	c.expect(first, "saved", "get", "notes/k", "--at", saved)

	for _, command := range [][]string{{"import", "--all", export}, {"restore", backup, "--no-security"}} {
		empty := startCluster(t, lab.Options{Nodes: 3, Servers: 3, Binary: before, Plain: true})
		empty.meshkv(empty.Nodes[0], before, command...)
		empty.expect(empty.Nodes[0], "saved", "get", "notes/k")
		empty.expect(empty.Nodes[0], `"history":"48h`, "keyspace", "info", "notes", "-o", "json")
	}
}

// useLocalFeatures makes the calls at n that need version 0.4 only because of what n stores.
func (c *cluster) useLocalFeatures(n *lab.Node) {
	c.t.Helper()
	must(c.t, n.Do(c.ctx, "PUT", "/v1/local/services/tagged", taggedService, nil))
	c.meshkv(n, n.Binary, "keyspace", "set", "notes", "--history", "48h")
}

// useFeatures makes a call at n for each kind of feature that depends on the protocol level.
func (c *cluster) useFeatures(n *lab.Node) {
	c.t.Helper()
	c.useLocalFeatures(n)
	must(c.t, n.Do(c.ctx, "PUT", "/v1/local/services/ports", serviceWithPorts, nil))
	c.meshkv(n, n.Binary, "put", "notes/expiring", "v")
	c.meshkv(n, n.Binary, "expire", "notes/expiring", "48h")
	c.meshkv(n, n.Binary, "put", strong+"/expiring", "v", "--ttl", "48h")
}

// expect runs a command of n's binary against n, whose output must contain want.
func (c *cluster) expect(n *lab.Node, want string, args ...string) {
	c.t.Helper()
	if got := c.meshkv(n, n.Binary, args...); !strings.Contains(got, want) {
		c.t.Errorf("%s: meshkv %s: got %s, want %s in it", n.Name, strings.Join(args, " "), got, want)
	}
}
