package mountns

import (
	"io/fs"
	"os"
	"path/filepath"
)

// ReadOnly returns the relative paths that [Wrap] will mount read-only: the links in candidate that
// lead to the same name in dir.
func ReadOnly(candidate, dir string) (names []string, err error) {
	// Unlike fs.WalkDir, this accepts names that are not UTF-8.
	err = filepath.WalkDir(candidate, func(link string, e fs.DirEntry, err error) error {
		if err != nil || e.Type() != fs.ModeSymlink {
			return err
		}
		name, err := filepath.Rel(candidate, link)
		if err != nil {
			return err
		}
		target, err := os.Readlink(link)
		if target == filepath.Join(dir, name) {
			names = append(names, name)
		}
		return err
	})
	return names, err
}
