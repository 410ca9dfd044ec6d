//go:build linux && integration

package upgrade

import (
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/jepsen/lab"
)

// Importing a released export, twice, restores everything that an export can hold.
func TestImportReleasedExports(t *testing.T) {
	t.Parallel()
	for _, d := range datasets {
		t.Run(d.name, func(t *testing.T) {
			now := current.Path(t)
			c := newCluster(t, lab.Options{Nodes: 1, Servers: 1, Binary: now, Plain: true})
			must(t, c.StartAll(c.ctx))
			must(t, c.CreateStrong(c.ctx, "locks", 1, waitTimeout))
			keyspaces := []string{"things", "locks"}
			for _, ks := range keyspaces {
				for range 2 {
					c.meshkv(c.Nodes[0], now, "import", ks, d.path(ks+".export"))
				}
			}
			c.compareContents(d, keyspaces, []string{"keys", "kv", "counter", "flag", "set", "map"}, func(line string) bool {
				return strings.Contains(line, `"type":"log"`) || strings.Contains(line, `"type":"bounded"`) || boundToSession(line)
			})
			c.checkConsulFlags(d)
		})
	}
}

// Importing a released export of all keyspaces recreates their settings.
func TestImportReleasedSettings(t *testing.T) {
	t.Parallel()
	for _, d := range datasets {
		if !d.undo {
			continue
		}
		c := startCluster(t, lab.Options{Nodes: 3, Servers: 3, Binary: current.Path(t), Plain: true})
		c.meshkv(c.Nodes[0], current.Path(t), "import", "--all", d.path("all.export"))
		c.compareContents(d, []string{"things", "ordered", "limited"}, []string{"keyspaces", "kv", "counter", "flag", "set", "map"}, boundToSession)
	}
}

// Restoring a released backup into an empty cluster recreates its keyspaces, with
// their settings and keys.
func TestRestoreReleasedBackups(t *testing.T) {
	t.Parallel()
	for _, d := range datasets {
		if !d.backup {
			continue
		}
		t.Run(d.name, func(t *testing.T) {
			now := current.Path(t)
			c := startCluster(t, lab.Options{Nodes: 3, Servers: 3, Binary: now, Plain: true})
			c.meshkv(c.Nodes[0], now, "restore", d.path("all.backup"))
			c.compareContents(d, []string{"things", "ordered", "limited", "locks", "own"},
				[]string{"keyspaces", "keys", "kv", "counter", "flag", "set", "map", "log"}, boundToSession)
			c.checkConsulFlags(d)
		})
	}
}

// checkConsulFlags checks that the first node has the flags of the dataset's key locks/flagged. The
// recorded answers omit them.
func (c *cluster) checkConsulFlags(d dataset) {
	c.t.Helper()
	if d.extended {
		c.expect(c.Nodes[0], `"key":"flagged","value":"1","flags":42`, "export", "locks")
	}
}

// boundToSession reports whether a line of a key listing is the key that is bound to a
// lease session. Exports and backups omit that key.
func boundToSession(line string) bool { return strings.HasPrefix(line, `{"key":"bound"`) }

// compareContents checks that the first node repeats the dataset's answers for
// /v1/ROUTE/KEYSPACE, apart from version metadata and the omitted lines.
func (c *cluster) compareContents(d dataset, keyspaces, routes []string, omitted func(line string) bool) {
	c.t.Helper()
	server, compared := d.info(c.t).Server, 0
	for _, want := range d.answers(c.t) {
		path, rawQuery, _ := strings.Cut(want.Path, "?")
		parts := strings.Split(path, "/")
		if want.Node != server || want.Status != http.StatusOK || strings.Contains(rawQuery, "revision") ||
			!slices.Contains(routes, parts[2]) || !slices.Contains(keyspaces, parts[3]) {
			continue
		}
		got, err := query(c.ctx, c.Nodes[0], want.Path)
		if err == nil {
			want.Body = strings.Join(slices.DeleteFunc(strings.SplitAfter(want.Body, "\n"), omitted), "")
			err = compareAnswers(want, got, "version", "modified", "origin", "siblings", "expires")
		}
		if err != nil {
			c.t.Errorf("%s: %v", want.Path, err)
		}
		compared++
	}
	if compared < 10 {
		c.t.Errorf("compared %d answers, want at least 10", compared)
	}
}

// During a rolling upgrade no epoch can start, but a restore still works, at an old server and at a new one.
func TestRestoreInMixedCluster(t *testing.T) {
	t.Parallel()
	before, now := released[v020.commit].Path(t), current.Path(t)
	c := startCluster(t, lab.Options{Nodes: 3, Servers: 3, Binary: before, Plain: true})
	file := filepath.Join(t.TempDir(), "backup")
	c.meshkv(c.Nodes[0], before, "put", strong+"/k", "saved")
	c.meshkv(c.Nodes[0], before, "backup", file)
	c.restart(c.Nodes[1], now)
	c.awaitMembers(c.Nodes)
	for _, n := range c.Nodes[:2] {
		c.meshkv(n, now, "put", strong+"/k", "bad")
		c.meshkv(n, now, "restore", file, "--wins", "backup")
		if got := strings.TrimSpace(c.meshkv(n, now, "get", strong+"/k")); got != "saved" {
			t.Errorf("after a restore at %s: got %q, want the saved value", n.Name, got)
		}
	}
}
