package plan

import (
	"fmt"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/base/linediff"
)

// A Change is a file that differs between two pushes. Old is nil for a new file, and New is
// nil for a removed one.
type Change struct {
	Path     string
	Old, New *File
}

// Changes compares two indexes. The result is sorted by path.
func Changes(from, to Index) (changes []Change) {
	for _, f := range from.Files {
		if g, ok := to.Find(f.Path); !ok {
			changes = append(changes, Change{f.Path, &f, nil})
		} else if !f.Same(g) {
			changes = append(changes, Change{f.Path, &f, &g})
		}
	}
	for _, g := range to.Files {
		if _, ok := from.Find(g.Path); !ok {
			changes = append(changes, Change{g.Path, nil, &g})
		}
	}
	slices.SortFunc(changes, func(a, b Change) int { return strings.Compare(a.Path, b.Path) })
	return changes
}

// Kind returns "added", "removed" or "changed".
func (c Change) Kind() string {
	switch {
	case c.Old == nil:
		return "added"
	case c.New == nil:
		return "removed"
	}
	return "changed"
}

// Diff describes the change in lines of text. chunks must hold both versions of the file.
func (c Change) Diff(chunks Chunks) (lines []string) {
	var before, after File
	if c.Old != nil {
		before = *c.Old
	}
	if c.New != nil {
		if after = *c.New; before.Executable != after.Executable {
			lines = append(lines, fmt.Sprint("executable: ", after.Executable))
		}
	}
	if before.Mode != 0 && after.Mode != 0 && (before.Mode^after.Mode)&^0o111 != 0 {
		lines = append(lines, fmt.Sprintf("mode: %04o, was %04o", after.Mode, before.Mode))
	}
	if after.Link != "" && after.Link != before.Link {
		lines = append(lines, "link to: "+after.Link)
	}
	return slices.AppendSeq(lines, linediff.Lines(chunks.Join(before.Chunks), chunks.Join(after.Chunks)))
}
