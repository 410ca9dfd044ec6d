package commands

import (
	"archive/tar"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/cli/overview"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// unpackArchive returns the files of a possibly truncated debug archive, keyed by their
// path below its top directory.
func unpackArchive(t *testing.T, path string) map[string]string {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	gz, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	files := make(map[string]string)
	for r := tar.NewReader(gz); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		_, name, _ := strings.Cut(h.Name, "/")
		files[name] = string(text)
	}
}

// reload, top and debug work on a cluster of two agents.
func TestOperateAgents(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		first := bed.newAgent("host-1")
		config := filepath.Join(t.TempDir(), "meshkv.toml")
		write := func(text string) {
			t.Helper()
			if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write(`log-level = "info"`)
		first.flags = []string{"--config", config}
		first.start()
		second := bed.newAgent("host-2", first.bind).start()
		first.awaitAlive(2)
		bed.must("put", "hosts/a", "a confidential value", "--addr", first.http)

		write("log-level = \"debug\"\nmax-memory = \"1GiB\"\nzone = \"a\"")
		var done struct {
			Level            string `json:"log_level"`
			Changed, Restart []string
		}
		if err := json.Unmarshal([]byte(bed.must("reload", "--addr", first.http, "-o", "json")), &done); err != nil {
			t.Fatal(err)
		}
		if done.Level != "debug" || strings.Join(done.Changed, " ") != "log-level max-memory" || strings.Join(done.Restart, " ") != "zone" {
			t.Errorf("got %+v", done)
		}
		if out := bed.must("reload", "--log-level", "warn", "--addr", second.http); !strings.Contains(out, "warn") {
			t.Errorf("got %s", out)
		}
		write("log-level = \"loud\"")
		for _, args := range [][]string{{"--addr", first.http}, {"--addr", second.http}, {"--log-level", "loud", "--addr", first.http}} {
			if r := bed.meshkv(append([]string{"reload"}, args...)...); r.code != codeUsage {
				t.Errorf("reload %v: code %d\n%s", args, r.code, r.stderr)
			}
		}

		top := bed.command("top", "--every", "100ms", "-o", "json", "--addr", first.http).start()
		if l := decode[overview.Activity](t, top.stdout.nextLine(t)); len(l.Nodes) != 2 || !l.Nodes[1].Asked || len(l.Keyspaces) != 1 {
			t.Errorf("top: got %+v", l)
		}
		top.interrupt()

		path := filepath.Join(t.TempDir(), "all.tar.gz")
		bed.must("debug", "--out", path, "--addr", first.http)
		files := unpackArchive(t, path)
		if strings.Contains(files["missing.txt"], "host-") {
			t.Errorf("the archive lacks files of a node:\n%s", files["missing.txt"])
		}
		for name, want := range map[string]string{
			"findings.json": "[", "members.json": "host-2", "host-1/status.json": "keyspaces", "host-2/settings.toml": `name = "host-2"`, "host-2/log.txt": "node started",
			"host-1/metrics.txt": "meshkv_api_requests_total", "host-2/goroutines.txt": "goroutine 1", "host-1/heap.pprof": "", "host-2/cpu.pprof": "",
		} {
			if text, ok := files[name]; !ok || !strings.Contains(text, want) {
				t.Errorf("%s: %t, without %q\nmissing: %s", name, ok, want, files["missing.txt"])
			}
		}
		for name, text := range files {
			if strings.Contains(text, "confidential") {
				t.Errorf("%s has a value", name)
			}
		}

		// With --out -, stdout carries nothing but the archive.
		if err := os.WriteFile(path, []byte(bed.meshkv("debug", "--out", "-", "--addr", first.http).stdout), 0o600); err != nil {
			t.Fatal(err)
		}
		if piped := unpackArchive(t, path); len(piped) != len(files) {
			t.Errorf("--out -: got %d files, want %d", len(piped), len(files))
		}

		// An interrupted debug command keeps what it has collected.
		path = filepath.Join(t.TempDir(), "some.tar.gz")
		debug := bed.command("debug", "--out", path, "--addr", first.http).start()
		nodetest.Settle(time.Second) // it now waits for the CPU profiles
		if r := debug.interrupt(); r.code != codeInterrupted {
			t.Errorf("interrupted: %+v", r)
		}
		if files := unpackArchive(t, path); files["version.txt"] == "" || files["host-2/log.txt"] == "" {
			t.Errorf("interrupted: got %d files", len(files))
		}
	})
}
