package plan

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// Excludes is a list of patterns in the syntax of [path.Match]. A pattern with a leading or inner
// slash matches a path from the top of the directory, and any other matches a name at every depth.
// White space around a pattern is ignored.
type Excludes []string

// Validate returns an error if a pattern is malformed.
func (x Excludes) Validate() error {
	for _, pattern := range x {
		if _, err := path.Match(pattern, ""); err != nil || pattern == "" || strings.Contains(pattern, "**") {
			return fmt.Errorf("%q is not a valid pattern; use *, ? and [a-z], and omit the slashes to match a name at every depth", pattern)
		}
	}
	return nil
}

// Match reports whether a pattern matches the path, or a directory above it.
func (x Excludes) Match(name string) bool {
	for _, pattern := range x {
		pattern = strings.TrimSpace(pattern)
		anchored := strings.Contains(strings.TrimSuffix(pattern, "/"), "/")
		pattern = strings.TrimPrefix(path.Clean(pattern), "/")
		for p := name; p != "."; p = path.Dir(p) {
			subject := p
			if !anchored {
				subject = path.Base(p)
			}
			if matched, _ := path.Match(pattern, subject); matched { // Validate reports the error
				return true
			}
		}
	}
	return false
}

// Outside returns the patterns that match no file of an index.
func (x Excludes) Outside(index Index) Excludes {
	return slices.DeleteFunc(slices.Clone(x), func(pattern string) bool {
		return slices.ContainsFunc(index.Files, func(f File) bool { return Excludes{pattern}.Match(f.Path) })
	})
}

// maxKeptBytes limits Push.Kept, so that the record fits in one value.
const maxKeptBytes = 16 << 10

// KeptPaths returns the distinct paths that an index lacks, split into those that fit in Push.Kept and the rest.
func KeptPaths(paths []string, index Index) (kept, dropped []string) {
	seen, size := make(map[string]bool), 0
	for _, dir := range index.Dirs() {
		seen[dir] = true
	}
	for _, name := range paths {
		if _, pushed := index.Find(name); pushed || seen[name] {
			continue
		}
		seen[name] = true
		if size += len(encode(name)) + 1; size <= maxKeptBytes {
			kept = append(kept, name)
		} else {
			dropped = append(dropped, name)
		}
	}
	return kept, dropped
}
