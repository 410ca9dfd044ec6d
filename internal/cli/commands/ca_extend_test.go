package commands

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestExtendCommand(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		dir := t.TempDir()
		file := filepath.Join(dir, authorityFile)
		bed.must("ca", "init", "--out", dir, "--csr")
		first := signCSR(t, filepath.Join(dir, requestFile))
		bed.must("ca", "init", "--out", dir, "--signed", first)
		if r := bed.meshkv("ca", "extend", file, "--signed", first); r.code != codeUsage || !strings.Contains(r.stderr, "no later") {
			t.Errorf("the same certificate again: %+v", r)
		}
		nodetest.Settle(24 * time.Hour)
		second := signCSR(t, writeFile(t, bed.must("ca", "extend", file)))
		if got := bed.must("ca", "extend", file, "--signed", second, "-o", "json"); !strings.Contains(got, `"expires":"2005-01-02T`) {
			t.Errorf("got %s, want an expiry one day later", got)
		}

		server := bed.newAgent("host-1").withFlags("--authority", file).start()
		if r := bed.meshkv("ca", "rotate", "--renew", "--addr", server.socket()); r.code == codeOK || !strings.Contains(r.stderr, "meshkv ca extend") {
			t.Errorf("rotation with pathlen:0: %+v", r)
		}
		// Extending keeps the key, so it does not help after a theft.
		if r := bed.meshkv("ca", "rotate", "--addr", server.socket()); r.code == codeOK || strings.Contains(r.stderr, "meshkv ca extend") || !strings.Contains(r.stderr, "meshkv ca init") {
			t.Errorf("replacement of a stolen CA with pathlen:0: %+v", r)
		}
		if got := strings.Count(bed.must("ca", "show", "--data-dir", server.dir), "BEGIN CERTIFICATE"); got != 2 {
			t.Errorf("ca show printed %d certificates, want the intermediate and its anchor", got)
		}

		own := t.TempDir()
		bed.must("ca", "init", "--out", own)
		if r := bed.meshkv("ca", "extend", filepath.Join(own, authorityFile)); r.code != codeUsage || !strings.Contains(r.stderr, "rotate --renew") {
			t.Errorf("a self-signed CA: %+v", r)
		}
	})
}
