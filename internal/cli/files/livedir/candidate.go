package livedir

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// maxLinkHops is how many links a path may lead through, as on Linux.
const maxLinkHops = 40

// pathInside follows an absolute path until it enters top, whose own path has no links, and returns the rest.
func pathInside(top, name string) (rest string, inside bool) {
	for range maxLinkHops {
		if rel, err := filepath.Rel(top, name); err == nil && filepath.IsLocal(rel) {
			return rel, true
		}
		next := ""
		for p := name; p != filepath.Dir(p); p = filepath.Dir(p) { // the link nearest to the root decides
			if target, err := os.Readlink(p); err == nil {
				next = filepath.Join(absoluteTarget(p, target), name[len(p):])
			}
		}
		if next == "" {
			break
		}
		name = next
	}
	return "", false
}

func absoluteTarget(link, target string) string {
	if filepath.IsAbs(target) {
		return filepath.Clean(target)
	}
	return filepath.Join(filepath.Dir(link), target)
}

// linkInside returns the path in top to which a link at name leads.
func linkInside(top, name, target string) (rest string, inside bool) {
	rest, inside = pathInside(top, absoluteTarget(filepath.Join(top, name), target))
	return strings.TrimPrefix(rest, currentPath+"/"), inside
}

// A preview adds the host's entries to a candidate; see [Dir.Candidate].
type preview struct {
	dir, candidate *os.Root
	top            string      // the resolved path of dir
	budget         *copyBudget // nil in the layout of links, which copies nothing
}

// withPreview calls fill for the candidate at a path of the store, and returns its absolute path.
func (s *store) withPreview(name string, fill func(preview) error) (string, error) {
	top, err := filepath.EvalSymlinks(s.Path())
	if err != nil {
		return "", err
	}
	candidate, err := s.root.OpenRoot(name)
	if err != nil {
		return "", err
	}
	defer candidate.Close()
	return filepath.Join(s.location, name), s.steps(func() error { return fill(preview{dir: s.dir, candidate: candidate, top: top}) })
}

// addLink adds a link that leads into the candidate if target leads into the directory.
func (p preview) addLink(name, target string) (err error) {
	if rest, inside := linkInside(p.top, name, target); !inside {
		target = absoluteTarget(filepath.Join(p.top, name), target)
	} else if target, err = filepath.Rel(path.Dir(name), rest); err != nil {
		return err
	}
	return p.candidate.Symlink(target, name)
}

// addForeign adds an entry of the host. Beyond the budget, it recreates a directory only if a link
// there must be redirected.
func (p preview) addForeign(name string) error {
	if target, err := p.dir.Readlink(name); err == nil {
		return p.addLink(name, target)
	}
	if p.budget != nil && p.budget.reserve(p.dir, name) {
		return p.addCopy(name)
	}
	if !p.leadsToSiblings(name) {
		return p.addReference(name)
	}
	if err := p.add(name, inspect(p.dir, name), nil); err != nil {
		return err
	}
	return p.addChildren(name, nil)
}

// addReference adds a link to the live entry of the host.
func (p preview) addReference(name string) error {
	return p.candidate.Symlink(filepath.Join(p.dir.Name(), name), name)
}

// addChildren adds the entries in a directory of the host, except for the listed paths.
func (p preview) addChildren(dir string, except manifest) error {
	children, err := fs.ReadDir(p.dir.FS(), dir)
	for _, child := range children {
		name := path.Join(dir, child.Name())
		if _, listed := except[name]; !listed && err == nil {
			err = p.addForeign(name)
		}
	}
	return err
}

func (p preview) add(name string, e entry, from *os.Root) error {
	if e.Kind == symlink {
		return p.addLink(name, e.Link)
	}
	return create(p.candidate, name, e.forCandidate(), from, false)
}

// forCandidate returns e with attributes that this process can always set, and that let it delete the entry.
func (e entry) forCandidate() entry {
	e.Xattrs = nil
	if os.Geteuid() != 0 {
		e = e.ownedBySelf()
	}
	if e.Kind == directory {
		e.Mode |= 0o700
	}
	return e
}

// leadsToSiblings reports whether a link below dir leads to another part of the synced directory.
func (p preview) leadsToSiblings(dir string) (found bool) {
	// The check cannot read an unreadable entry either, so errors do not matter.
	_ = fs.WalkDir(p.dir.FS(), dir, func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.Type() != fs.ModeSymlink {
			return nil
		}
		target, _ := p.dir.Readlink(name)
		if rest, inside := linkInside(p.top, name, target); inside && !plan.Within(rest, dir) {
			found = true
			return fs.SkipAll
		}
		return nil
	})
	return found
}

// candidate completes the tree itself.
func (l *links) candidate(id string) (string, error) {
	index, err := l.Index(id)
	if err != nil {
		return "", err
	}
	found, err := l.scan(index)
	if err != nil {
		return "", err
	}
	return l.withPreview(filesPath(id), func(p preview) (err error) {
		for _, name := range found.sharedDirs {
			err = errors.Join(err, p.candidate.MkdirAll(name, 0o755))
		}
		for _, name := range found.foreign {
			err = errors.Join(err, p.candidate.MkdirAll(path.Dir(name), 0o755), p.candidate.RemoveAll(name), p.addForeign(name))
		}
		return err
	})
}

// candidate writes the files with their final modes and owners, in a directory of the store.
func (c *copies) candidate(id string) (string, error) {
	t, err := c.newTransition(id)
	if err != nil {
		return "", err
	}
	err = c.steps(
		func() error { return c.root.RemoveAll(candidatePath) },
		func() error { return create(c.root, candidatePath, t.disk.at(".").forCandidate(), nil, false) },
	)
	if err != nil {
		return "", err
	}
	after := t.outcome()
	return c.withPreview(candidatePath, func(p preview) error {
		p.budget = &copyBudget{entries: maxCopiedEntries, bytes: maxCopiedBytes}
		err := p.addChildren(".", after)
		for _, name := range after.paths() {
			if err == nil && after[name].Kind != absent {
				err = p.add(name, after[name], c.root)
			}
			if err == nil && after[name].Kind == directory && t.disk.at(name).Kind == directory {
				err = p.addChildren(name, after)
			}
		}
		return err
	})
}

// outcome returns want, together with the directories above its paths that survive the switch.
func (t *transition) outcome() manifest {
	after := maps.Clone(t.want)
	for name, e := range t.want {
		for p := name; p != "."; p = path.Dir(p) {
			_, listed := t.want[p]
			if after[p].Kind == absent && t.staysDirectory(p) && (!listed || e.Kind != absent || !t.empties(p)) {
				after[p] = t.disk.at(p)
			}
		}
	}
	return after
}
