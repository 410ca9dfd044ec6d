package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/bench/internal/results"
)

func TestInvalidArguments(t *testing.T) {
	tmp := t.TempDir()
	t.Setenv("TMPDIR", tmp)
	for _, c := range []struct {
		base, only string
		rounds     int
		want       string
	}{
		{"", "", 5, "BASE=main"},
		{"no-such-commit", "", 5, `"no-such-commit" is not a commit`},
		{"--all", "", 5, `"--all" is not a commit`},
		{"HEAD", "get,nothing", 5, `unknown benchmark "nothing"`},
		{"HEAD", "", 0, "at least 1"},
	} {
		if err := run(t.Context(), c.base, c.only, c.rounds); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("base %q, only %q, %d rounds: got %v, want %s", c.base, c.only, c.rounds, err, c.want)
		}
	}
	if left, err := os.ReadDir(tmp); err != nil || len(left) > 0 {
		t.Errorf("temporary files: got %v, %v, want none", left, err)
	}
}

func TestRatios(t *testing.T) {
	record := func(rounds ...[3]float64) []results.Result {
		file := results.File(filepath.Join(t.TempDir(), "results"))
		for _, v := range rounds {
			err := file.Append(
				results.Result{Name: "Put", Value: v[0], Unit: "ops/s"},
				results.Result{Name: "Put", Value: v[1], Unit: "ns/op"},
				results.Result{Name: "Heap", Value: v[2], Unit: "B/key"},
			)
			if err != nil {
				t.Fatal(err)
			}
		}
		all, err := file.Read()
		if err != nil {
			t.Fatal(err)
		}
		return all
	}
	// The machine is twice as slow in the second round.
	base := record([3]float64{2e7, 10, 100}, [3]float64{1e7, 20, 100}, [3]float64{2e7, 10, 100})
	tree := record([3]float64{3e7, 11, 90}, [3]float64{1.2e7, 26, 100}, [3]float64{4e7, 12, 110})
	var got strings.Builder
	if err := writeRatios(&got, "base", base, tree); err != nil {
		t.Fatal(err)
	}
	const want = `benchmark  unit   tree ÷ base  range      all rounds
Put        ops/s  1.50         1.20–2.00  better
Put        ns/op  1.20         1.10–1.30  worse
Heap       B/key  1.00         0.90–1.10  ~
`
	if got.String() != want {
		t.Errorf("got\n%swant\n%s", &got, want)
	}
	if err := writeRatios(&got, "base", base[1:], tree); err == nil {
		t.Error("a missing result was accepted")
	}
}

// Canceling a command also kills the processes that it has started.
func TestCancelKillsChildren(t *testing.T) {
	w := workspace(t.TempDir())
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() {
		_, err := w.run(ctx, string(w), "sh", "-c", "sleep 600 & echo $! >tmp; mv tmp pid; wait")
		done <- err
	}()
	var pid []byte
	for len(pid) == 0 {
		select {
		case err := <-done:
			t.Fatalf("the command exited early: %v", err)
		case <-time.After(5 * time.Millisecond):
			pid, _ = os.ReadFile(w.path("pid")) // empty until the file exists
		}
	}
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want %v", err, context.Canceled)
	}
	stat, err := os.ReadFile(filepath.Join("/proc", strings.TrimSpace(string(pid)), "stat"))
	if err == nil && !strings.Contains(string(stat), ") Z ") {
		t.Errorf("the child is still running: %s", stat)
	}
}

// If a benchmark program or a copied package imports another package of this repository,
// export must copy that one too, or the program no longer builds against older commits.
func TestExportCopiesAllImports(t *testing.T) {
	args := append([]string{"list", "-f", `{{join .Imports "\n"}}`}, programs(benchmarks)...)
	for _, p := range slices.Concat(benchPackages, helperPackages) {
		args = append(args, "github.com/meshkv/meshkv/"+p)
	}
	imports, err := workspace(t.TempDir()).run(t.Context(), "..", "go", args...)
	if err != nil {
		t.Fatal(err)
	}
	available := slices.Concat(benchPackages, helperPackages, []string{"client", "node"})
	for _, path := range strings.Fields(imports) {
		if p, ours := strings.CutPrefix(path, "github.com/meshkv/meshkv/"); ours && !slices.Contains(available, p) {
			t.Errorf("%s is missing from benchPackages and helperPackages", p)
		}
	}
}
