// Package upgrade tests the current version against the released ones: rolling
// upgrades of mixed clusters, and the data directories, exports and backups that
// the released binaries wrote.
//
// The data directories in testdata are opened in-process. The other tests build
// binaries and need the "integration" tag and the repository's full history.
package upgrade

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// The commits of the released versions.
const (
	// Released is version 0.1.0.
	Released = "f258ae5aec3ac96536aa56a496bfb7ace15c9553"
	// released020 is version 0.2.0.
	released020 = "e942e4d3aa7b3b85a939eacc073eb283b6f1c66b"
)

// ErrMissing reports that the clone's history does not contain a released commit.
var ErrMissing = errors.New(`released commit is not in this clone; run "git fetch --unshallow"`)

// BuildReleased builds version 0.1.0 into dir and returns the path of the binary.
// The source comes from the Git repository that contains the working directory.
func BuildReleased(ctx context.Context, dir string) (string, error) {
	return buildCommit(ctx, dir, Released)
}

// buildCommit builds meshkv at a commit into dir and returns the path of the binary.
func buildCommit(ctx context.Context, dir, commit string) (string, error) {
	source, err := extractCommit(ctx, commit)
	if err != nil {
		return "", fmt.Errorf("extract commit %.8s: %w", commit, err)
	}
	binary, err := filepath.Abs(filepath.Join(dir, "meshkv-"+commit[:8]))
	if err != nil {
		return "", err
	}
	// Default compiler flags share the build cache. Omitting DWARF speeds up the link.
	if _, err := run(ctx, source, "go", "build", "-ldflags=-w", "-o", binary, "./cmd/meshkv"); err != nil {
		return "", fmt.Errorf("build commit %.8s in %s: %w", commit, source, err)
	}
	return binary, nil
}

// extractCommit returns a directory with the source of a commit. The directory is
// kept in the user's cache, because Go's build cache is keyed by source path and
// would miss for every package of a fresh temporary directory.
func extractCommit(ctx context.Context, commit string) (string, error) {
	root, err := run(ctx, "", "git", "rev-parse", "--show-toplevel")
	if err == nil {
		_, err = run(ctx, root, "git", "cat-file", "-e", commit+"^{commit}")
	}
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrMissing, err)
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	cache = filepath.Join(cache, "meshkv-test")
	source := filepath.Join(cache, commit)
	if _, err := os.Stat(source); err == nil {
		return source, nil
	}

	// Extract and then rename, so that concurrent runs never see a partial tree.
	if err := os.MkdirAll(cache, 0o755); err != nil {
		return "", err
	}
	tmp, err := os.MkdirTemp(cache, "partial-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(tmp)
	archive := filepath.Join(tmp, "source.tar")
	if _, err := run(ctx, root, "git", "archive", "--prefix", "source/", "--output", archive, commit); err != nil {
		return "", err
	}
	if _, err := run(ctx, tmp, "tar", "-xf", archive); err != nil {
		return "", err
	}
	if err := os.Rename(filepath.Join(tmp, "source"), source); err != nil && !errors.Is(err, os.ErrExist) {
		return "", err
	}
	return source, nil
}

// run runs a command in dir and returns its standard output without the final newline.
func run(ctx context.Context, dir, name string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", name, args[0], err, bytes.TrimSpace(stderr.Bytes()))
	}
	return strings.TrimSuffix(string(out), "\n"), nil
}
