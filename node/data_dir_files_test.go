package node_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// Every file in a data directory must be listed in the table in docs/design/storage.md.
func TestFilesAreDocumented(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		const page = "../docs/design/storage.md"
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		var patterns []string
		for line := range strings.Lines(string(text)) {
			if !strings.HasPrefix(line, "| `") {
				continue
			}
			for _, m := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(strings.Split(line, "|")[1], -1) {
				patterns = append(patterns, regexp.MustCompile("<[a-z]+>").ReplaceAllString(strings.TrimSuffix(m[1], "/"), "*"))
			}
		}
		a := cluster.Start(node.Config{Name: "a", Init: true, Server: true, BootstrapServers: []string{"a"}})
		b := cluster.Start(node.Config{Name: "b", Join: []string{a.JoinAddr(true)}})
		mustPut(t, open(t, b, "endpoints"), "web", "1", nil)
		b.Stop()
		a.Stop()
		files, err := os.ReadDir(a.Disk.Dir)
		if err != nil {
			t.Fatal(err)
		}
		if len(files) < 8 {
			t.Errorf("got %d files in the data directory, want at least 8", len(files))
		}
		for _, f := range files {
			named := false
			for _, p := range patterns {
				fits, err := filepath.Match(p, f.Name())
				named = named || fits && err == nil
			}
			if !named {
				t.Errorf("%s does not name %s", page, f.Name())
			}
		}
	})
}
