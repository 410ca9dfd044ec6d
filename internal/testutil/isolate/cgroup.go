//go:build linux

package isolate

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// RemoveCgroups removes the named top-level cgroup and its descendants from every hierarchy. Unlike namespaces, cgroups outlive
// their processes, so tests that start containers call it from [Options.Cleanup].
func RemoveCgroups(name string) {
	roots, _ := filepath.Glob("/sys/fs/cgroup/*/" + name)
	var dirs []string
	for _, root := range append(roots, "/sys/fs/cgroup/"+name) {
		filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
			if err == nil && d.IsDir() {
				dirs = append(dirs, path)
			}
			return nil
		})
	}
	for _, dir := range slices.Backward(dirs) {
		os.Remove(dir)
	}
}
