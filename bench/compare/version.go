package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/bench/internal/results"
)

// A version is one side of the comparison.
type version struct {
	label      string   // its column in the report
	source     string   // root of its source tree
	dir        string   // holds its binaries and results
	benchFlags []string // extra flags for building the benchmark programs
}

func (v *version) results() results.File { return results.File(filepath.Join(v.dir, "results.txt")) }

// The packages that the benchmark programs import from this repository, besides client
// and node, which they measure.
var (
	// benchPackages replace those of the base commit, as the programs themselves do.
	benchPackages = []string{
		"bench/internal/measure", "bench/internal/results", "bench/peer/voter", "bench/secured",
		"internal/testutil/agents", "internal/testutil/freeport",
	}
	// helperPackages are added only if the base commit lacks them, because meshkv itself
	// may import them.
	helperPackages = []string{"internal/base/wait"}
)

// resolve returns the root of the repository, and the hash of the commit that revision
// names.
func (w workspace) resolve(ctx context.Context, revision string) (root, commit string, err error) {
	if revision == "" {
		return "", "", errors.New(`no base commit to compare with; name one, as in "make bench-compare BASE=main"`)
	}
	root, err = w.run(ctx, ".", "git", "rev-parse", "--show-toplevel")
	if err != nil {
		return "", "", fmt.Errorf("find the git repository: %w", err)
	}
	commit, err = w.run(ctx, ".", "git", "rev-parse", "--quiet", "--verify", "--end-of-options", revision+"^{commit}")
	if err != nil {
		return "", "", fmt.Errorf(`base %q is not a commit in this repository; check the name, or run "git fetch" (with --unshallow in a shallow clone)`, revision)
	}
	return strings.TrimSpace(root), strings.TrimSpace(commit), nil
}

// export extracts a commit into the workspace, and gives it the benchmark programs of
// the working tree at root. The commit keeps its go.mod files, and thus the versions of
// its dependencies.
func (w workspace) export(ctx context.Context, root, commit string) (*version, error) {
	// With -mod=mod, the build adds any module that only the newer programs import.
	v := &version{label: commit[:8], source: w.path("source"), dir: w.path("base"), benchFlags: []string{"-mod=mod"}}
	archive := w.path("source.tar")
	if _, err := w.run(ctx, root, "git", "archive", "--prefix", "source/", "--output", archive, commit); err != nil {
		return nil, err
	}
	if _, err := w.run(ctx, string(w), "tar", "-xf", archive); err != nil {
		return nil, err
	}
	missing := func(path string) bool {
		_, err := os.Stat(filepath.Join(v.source, path))
		return errors.Is(err, fs.ErrNotExist)
	}
	if missing("trust") {
		v.benchFlags = append(v.benchFlags, buildTags+",nosecurity") // see bench/secured
	}
	packages := slices.Clone(benchPackages)
	for _, program := range programs(benchmarks) {
		packages = append(packages, filepath.Join("bench", program))
	}
	for _, p := range helperPackages {
		if missing(p) {
			packages = append(packages, p)
		}
	}
	for _, p := range packages {
		to := filepath.Join(v.source, p)
		if err := os.RemoveAll(to); err != nil {
			return nil, err
		}
		if err := os.CopyFS(to, os.DirFS(filepath.Join(root, p))); err != nil {
			return nil, fmt.Errorf("copy %s: %w", p, err)
		}
	}
	return v, nil
}

// programs returns the distinct programs of the benchmarks, as relative package paths.
func programs(benchmarks []benchmark) []string {
	var all []string
	for _, b := range benchmarks {
		all = append(all, "./"+b.program)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// buildTags is the Makefile's -tags flag. A later -tags flag replaces it.
const buildTags = "-tags=grpcnotrace"

// build compiles the agent and the programs of the benchmarks into v.dir.
func (w workspace) build(ctx context.Context, v *version, chosen []benchmark) error {
	// These are the Makefile's flags, so all builds share the build cache. With -trimpath,
	// the cache is not keyed by the directory. Omitting DWARF speeds up the link.
	build := []string{"build", "-trimpath", buildTags, "-buildvcs=false", "-ldflags=-w", "-o", v.dir + "/"}
	if _, err := w.run(ctx, v.source, "go", append(build, "./cmd/meshkv")...); err != nil {
		return err
	}
	_, err := w.run(ctx, filepath.Join(v.source, "bench"), "go", slices.Concat(build, v.benchFlags, programs(chosen))...)
	return err
}
