//go:build integration

package etcd

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"go.etcd.io/etcd/client/v3"

	"github.com/meshkv/meshkv/compat/internal/suite"
)

// TestEtcdctl checks that the same etcdctl commands print the same output for etcd and
// for meshkv.
func TestEtcdctl(t *testing.T) {
	clusters := both(t)
	for _, c := range []struct{ stdin, command string }{
		{"", "del --from-key ''"},
		{"", "put a/1 one"},
		{"", "put --prev-kv a/1 uno"},
		{"from stdin", "put a/2"},
		{"", "put b/1 three"},
		{"", "get a/1"},
		{"", "get --prefix a/ --keys-only"},
		{"", "get --prefix a/ --print-value-only --order=DESCEND --sort-by=VALUE"},
		{"", "get a/1 b --limit=1"},
		{"", "get --from-key a/2"},
		{"", "get --prefix '' --count-only --write-out=fields"},
		{"", "get absent"},
		{"mod(\"a/1\") > \"0\"\nvalue(\"a/2\") = \"from stdin\"\n\nput c yes\nget c\n\nput c no\n\n", "txn"},
		{"version(\"absent\") > \"0\"\n\nput c yes\n\ndel c\nget --prefix a/\n\n", "txn"},
		{"", "del --prev-kv b/1"},
		{"", "del --prefix a/"},
		{"", "put --ignore-value absent"},
		{"", "put --lease=77 absent x"},
		{"", "lease revoke 77"},
		{"", "lease timetolive 77"},
		{"", "lease keep-alive --once 77"},
		{"", "lease grant 100 --write-out=fields"},
		{"", "alarm list"},
		{"", "alarm disarm"},
		{"", "compaction 100000000"},
	} {
		var out [2]string
		for i, cluster := range clusters {
			text, err := cluster.etcdctl(t, c.stdin, fields(c.command)...)
			if err != nil {
				text += err.Error()
			}
			out[i] = serverSpecific.ReplaceAllString(text, "$1")
		}
		if out[0] != out[1] {
			t.Errorf("etcdctl %s\n%s: %s\n%s: %s", c.command, clusters[0].name, out[0], clusters[1].name, out[1])
		}
	}
}

// serverSpecific matches the parts of etcdctl's output that differ between servers.
var serverSpecific = regexp.MustCompile(`("ClusterID"|"MemberID"|"Revision"|"RaftTerm"|"ID") : \d+|"endpoint":"[^"]*",|\{"level":.*\}\n`)

// fields splits a command into arguments. A pair of single quotes is an empty argument.
func fields(command string) []string {
	words := strings.Fields(command)
	for i := range words {
		if words[i] == "''" {
			words[i] = ""
		}
	}
	return words
}

// TestMaintenanceCommands runs etcdctl's administrative commands. Their output is
// server-specific, so only a substring is checked.
func TestMaintenanceCommands(t *testing.T) {
	onBoth(t, func(t *testing.T, c *cluster) {
		if _, err := c.etcdctl(t, "", "put", "operated", "x"); err != nil {
			t.Fatal(err)
		}
		for command, want := range map[string]string{
			"member list":               "http://" + c.endpoints[len(c.endpoints)-1],
			"endpoint health":           c.endpoints[0] + " is healthy",
			"endpoint health --cluster": c.endpoints[len(c.endpoints)-1] + " is healthy",
			"endpoint status":           "true, false",
			"endpoint hashkv":           c.endpoints[0],
			"defrag":                    "Finished defragmenting",
			"lease list":                "found",
		} {
			if got, err := c.etcdctl(t, "", fields(command)...); err != nil || !strings.Contains(got, want) {
				t.Errorf("etcdctl %s: got %v %q, want %q", command, err, got, want)
			}
		}
	})
}

// TestHashes checks that HashKV returns the same hash on all replicas.
func TestHashes(t *testing.T) {
	c, err := meshkvCluster()
	if err != nil {
		t.Fatal(err)
	}
	cli := c.client(t)
	put, err := cli.Put(t.Context(), "hashed", "x")
	if err != nil {
		t.Fatal(err)
	}
	sums := make(map[uint32]bool)
	for _, e := range c.endpoints {
		// HashKV reads the local replica, which may not have applied the put yet.
		replica := (&cluster{endpoints: []string{e}}).client(t)
		suite.Await(t, "the put at "+e, func() error {
			_, err := replica.Get(t.Context(), "hashed", clientv3.WithSerializable(), clientv3.WithRev(put.Header.Revision))
			return err
		})
		r, err := cli.HashKV(t.Context(), e, put.Header.Revision)
		if err != nil {
			t.Fatal(err)
		}
		sums[r.Hash] = true
	}
	if len(sums) != 1 {
		t.Errorf("got %d different hashes for one revision, want 1", len(sums))
	}
}

// TestEtcdctlLockAndElect runs "etcdctl lock" and "etcdctl elect".
func TestEtcdctlLockAndElect(t *testing.T) {
	onBoth(t, func(t *testing.T, c *cluster) {
		if out, err := c.etcdctl(t, "", "lock", "door", "echo", "inside"); err != nil || !strings.Contains(out, "inside") {
			t.Errorf("lock: %v %q", err, out)
		}
		leader := exec.CommandContext(testContext(t), "etcdctl", "--endpoints="+strings.Join(c.endpoints, ","), "elect", "office", "ada")
		stdout, err := leader.StdoutPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := leader.Start(); err != nil {
			t.Fatal(err)
		}
		defer leader.Wait()
		defer leader.Process.Kill()
		output := make([]byte, 256)
		n, err := stdout.Read(output) // blocks until it is elected
		if err != nil || !strings.Contains(string(output[:n]), "office/") {
			t.Errorf("elect: %v %q", err, output[:n])
		}
		if out, err := c.etcdctl(t, "", "get", "--prefix", "office/", "--print-value-only"); err != nil || strings.TrimSpace(out) != "ada" {
			t.Errorf("leader: %v %q", err, out)
		}
	})
}
