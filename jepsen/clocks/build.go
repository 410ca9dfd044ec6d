//go:build linux

// Package clocks injects wall clock faults into a node: a fixed offset, drift, or an
// offset that toggles on and off (strobe). The monotonic clock, and therefore every
// timer, is unaffected.
//
// [Build] compiles meshkv with a patched time.Now, which adds an offset that it reads
// from a small memory-mapped file. The environment variable WALL_CLOCK names the file;
// without it, the clock is correct. A test controls the file through a [Clock]. The
// patched time.Now also records in the file how often it was called and the last offset
// it applied, which proves that the fault took effect.
package clocks

import (
	"bytes"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/jepsen/mutants"
)

//go:embed wall.go.txt
var wall []byte

// Build compiles meshkv into dir with the patched time package, so that a [Clock] can
// control it, and returns the path of the binary. If mutant is not empty, it names another
// patch to apply.
func Build(ctx context.Context, dir, mutant string) (string, error) {
	return build(ctx, dir, mutant, "")
}

// build is like [Build], but compiles the main package pkg unless that is empty.
func build(ctx context.Context, dir, mutant, pkg string) (binary string, err error) {
	replace := map[string]string{}
	if mutant != "" {
		if replace, err = mutants.PatchedSource(ctx, mutant, dir); err != nil {
			return "", err
		}
	}
	if err := replaceTime(ctx, dir, replace); err != nil {
		return "", err
	}
	file, err := mutants.WriteBuildOverlay(dir, replace)
	if err != nil {
		return "", err
	}
	return agents.Build(ctx, dir, agents.BuildOptions{Package: pkg, Flags: []string{"-overlay", file}})
}

// replaceTime writes a patched copy of the standard time package to dir, and adds its
// files to replace. In the copy, time.Now calls skewWall from wall.go.txt.
func replaceTime(ctx context.Context, dir string, replace map[string]string) error {
	out, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
	if err != nil {
		return fmt.Errorf("find GOROOT: %w", err)
	}
	folder := filepath.Join(strings.TrimSpace(string(out)), "src", "time")
	source, err := os.ReadFile(filepath.Join(folder, "time.go"))
	if err != nil {
		return err
	}
	if source, err = patchNow(source); err != nil {
		return err
	}
	for name, text := range map[string][]byte{"time.go": source, "wall.go": wall} {
		copied := filepath.Join(dir, "clocks-"+name)
		if err := os.WriteFile(copied, text, 0o644); err != nil {
			return err
		}
		replace[filepath.Join(folder, name)] = copied
	}
	return nil
}

// patchNow returns the source of time.go with a call to skewWall inserted into
// time.Now.
func patchNow(source []byte) ([]byte, error) {
	const begin, read = "\nfunc Now() Time {\n", "\tsec, nsec, mono := runtimeNow()\n"
	at := bytes.Index(source, []byte(begin+read))
	if at < 0 {
		return nil, errors.New("patch time.Now: its source is different in this Go version; update patchNow")
	}
	at += len(begin + read)
	return bytes.Join([][]byte{source[:at], source[at:]}, []byte("\tsec, nsec = skewWall(sec, nsec)\n")), nil
}
