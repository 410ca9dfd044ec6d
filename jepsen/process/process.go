//go:build linux

// Package process has what the commands in jepsen share: their entry point, the build of a
// mutant, and names for network namespaces that let a later run remove leftovers.
package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/jepsen/mutants"
)

// NamePrefix returns the prefix for a run's namespace names: kind followed by the ID of
// this process.
func NamePrefix(kind string) string { return fmt.Sprintf("%s%d-", kind, os.Getpid()) }

// RemoveLeftovers deletes namespaces of the given kind whose creating process no longer
// exists. The processes inside them died with their creator.
func RemoveLeftovers(kind string) error {
	all, err := netlab.Namespaces(kind)
	if err != nil {
		return err
	}
	for _, ns := range all {
		text, _, _ := strings.Cut(strings.TrimPrefix(ns.Name, kind), "-")
		pid, err := strconv.Atoi(text)
		if err != nil {
			continue
		}
		if err := syscall.Kill(pid, 0); errors.Is(err, syscall.ESRCH) {
			if err := ns.Delete(); err != nil {
				return err
			}
		}
	}
	return nil
}

// Build returns the path of a meshkv binary, which it compiles into dir with the given build
// tags. If mutant is not empty, it names a patch to apply. Without tags and a mutant, Build
// is [agents.Binary].
func Build(ctx context.Context, dir, mutant string, tags ...string) (string, error) {
	if mutant == "" && len(tags) == 0 {
		return agents.Binary(ctx, dir)
	}
	o := agents.BuildOptions{Tags: tags}
	if mutant != "" {
		file, err := mutants.BuildOverlay(ctx, mutant, dir)
		if err != nil {
			return "", err
		}
		o.Flags = []string{"-overlay", file}
	}
	return agents.Build(ctx, dir, o)
}
