// Package mutants supports mutation testing of the checkers. A mutant is a patch that
// injects a known bug into meshkv, which a checker or a test must then detect.
//
// The patches in this directory ([Mutant]) name a workload and faults. Those in checks/,
// liveness/ and operator/ ([Check]) name a Go test. [BuildOverlay] applies a patch through
// "go build -overlay", so the source tree is never modified.
package mutants

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// BuildOverlay combines [PatchedSource] and [WriteBuildOverlay].
func BuildOverlay(ctx context.Context, patch, dir string) (file string, err error) {
	replace, err := PatchedSource(ctx, patch, dir)
	if err != nil {
		return "", err
	}
	return WriteBuildOverlay(dir, replace)
}

// WriteBuildOverlay writes a file for "go build -overlay" to dir, and returns its path. The
// map replace gives the replacement for each source file.
func WriteBuildOverlay(dir string, replace map[string]string) (file string, err error) {
	document, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	file = filepath.Join(dir, "build-overlay.json")
	return file, os.WriteFile(file, document, 0o644)
}

// PatchedSource writes patched copies of the files that patch changes into dir, and returns
// their paths by the paths of the originals. It does not modify the source tree.
func PatchedSource(ctx context.Context, patch, dir string) (replace map[string]string, err error) {
	out, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", "github.com/meshkv/meshkv").Output()
	if err != nil {
		return nil, fmt.Errorf("find the module: %w", err)
	}
	root, copies := strings.TrimSpace(string(out)), filepath.Join(dir, "mutant")
	sources, err := Apply(root, patch)
	if err != nil {
		return nil, err
	}
	replace = make(map[string]string)
	for name, source := range sources {
		to := filepath.Join(copies, name)
		if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
			return nil, err
		}
		if err := os.WriteFile(to, []byte(source), 0o644); err != nil {
			return nil, err
		}
		replace[filepath.Join(root, name)] = to
	}
	return replace, nil
}

// Apply applies a unified diff in memory to the files under root, and returns the changed files by their names in the patch.
// Line numbers are ignored: the old lines of each hunk must occur exactly once in their file.
func Apply(root, patch string) (sources map[string]string, err error) {
	text, err := os.ReadFile(patch)
	if err != nil {
		return nil, err
	}
	sources = make(map[string]string)
	for _, diff := range strings.Split("\n"+strings.TrimSuffix(string(text), "\n"), "\ndiff --git ")[1:] {
		hunks := strings.Split(diff, "\n@@ ")
		_, name, _ := strings.Cut(hunks[0], "\n+++ b/")
		original, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			return nil, fmt.Errorf("apply %s: %w", patch, err)
		}
		source := "\n" + string(original) // every line follows a newline, so that only whole lines match
		for _, hunk := range hunks[1:] {
			before, after := "\n", "\n"
			for _, line := range strings.Split(hunk, "\n")[1:] {
				content := line[min(1, len(line)):] + "\n"
				if !strings.HasPrefix(line, "+") {
					before += content
				}
				if !strings.HasPrefix(line, "-") {
					after += content
				}
			}
			if n := strings.Count(source, before); n != 1 {
				return nil, fmt.Errorf("apply %s: these lines occur %d times in %s, want once:%s", patch, n, name, before)
			}
			source = strings.Replace(source, before, after, 1)
		}
		if source[1:] != string(original) {
			sources[name] = source[1:]
		}
	}
	if len(sources) == 0 {
		return nil, fmt.Errorf("%s changes no file", patch)
	}
	return sources, nil
}
