package agents

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// BinaryEnv is the environment variable that names a prebuilt meshkv binary.
const BinaryEnv = "MESH_BINARY"

// Binary returns the path of the meshkv binary to test. It is $MESH_BINARY if that is
// set. Otherwise, Binary builds the working tree into dir.
func Binary(ctx context.Context, dir string) (string, error) {
	if binary := os.Getenv(BinaryEnv); binary != "" {
		return filepath.Abs(binary)
	}
	return Build(ctx, dir, BuildOptions{})
}

// ErrMissingCommit reports that the clone's history does not contain a commit.
var ErrMissingCommit = errors.New(`the commit is not in this clone; run "git fetch --unshallow"`)

// BuildCommit builds meshkv at a commit, such as that of a release, into dir. The source
// comes from the Git repository that contains the working directory.
func BuildCommit(ctx context.Context, dir, commit string) (string, error) {
	root, err := Output(exec.CommandContext(ctx, "git", "rev-parse", "--show-toplevel"))
	if err == nil {
		_, err = Output(exec.CommandContext(ctx, "git", "cat-file", "-e", commit+"^{commit}"))
	}
	if err != nil {
		return "", fmt.Errorf("build %s: %w: %w", commit, ErrMissingCommit, err)
	}
	// Because of -trimpath, the build cache does not depend on the name of this directory.
	source, err := os.MkdirTemp("", "meshkv-source-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(source)
	archive := filepath.Join(source, "source.tar")
	if _, err := Output(exec.CommandContext(ctx, "git", "-C", root, "archive", "--output", archive, commit)); err != nil {
		return "", err
	}
	if _, err := Output(exec.CommandContext(ctx, "tar", "-xf", archive, "-C", source)); err != nil {
		return "", err
	}
	return Build(ctx, filepath.Join(dir, commit), BuildOptions{Source: source})
}

// BuildOptions select what [Build] compiles. The zero value is meshkv.
type BuildOptions struct {
	// Package is the main package. Default: the meshkv command.
	Package string
	// Source is the directory in which the go command runs. By default, meshkv is built in
	// the root of its module, and other packages in the working directory.
	Source string
	Tags   []string // additional build tags
	Flags  []string // additional flags of go build, such as -overlay
}

const module = "github.com/meshkv/meshkv"

// Build compiles a main package into dir, and returns the absolute path of the binary,
// which is named after the package. It uses the flags of the Makefile, so that all builds
// share the build cache.
func Build(ctx context.Context, dir string, o BuildOptions) (binary string, err error) {
	if o.Package == "" && o.Source == "" {
		// A nested module lacks some of meshkv's dependencies, or has other versions of them.
		if o.Source, err = Output(exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", module)); err != nil {
			return "", err
		}
	}
	pkg := cmp.Or(o.Package, module+"/cmd/meshkv")
	if binary, err = filepath.Abs(filepath.Join(dir, path.Base(pkg))); err != nil {
		return "", err
	}
	tags := strings.Join(append([]string{"grpcnotrace"}, o.Tags...), ",")
	// Omitting DWARF speeds up the link, and so does a garbage collector that runs less often.
	args := []string{"build", "-trimpath", "-tags", tags, "-ldflags=-w", "-o", binary}
	cmd := exec.CommandContext(ctx, "go", slices.Concat(args, o.Flags, []string{pkg})...)
	cmd.Dir = o.Source
	cmd.Env = append(cmd.Environ(), "CGO_ENABLED=0", "GOGC=400")
	if _, err := Output(cmd); err != nil {
		return "", fmt.Errorf("build %s: %w", pkg, err)
	}
	return binary, nil
}
