package livedir

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// A manifest maps paths to entries. That of a tree has the modes and owners that the push gets on
// this host, so that a return to the tree restores them.
type manifest map[string]entry

// paths returns the paths, each after its parent.
func (m manifest) paths() []string { return slices.Sorted(maps.Keys(m)) }

func manifestPath(id string) string { return path.Join(treesPath, id, "manifest.json") }

func (c *copies) manifest(id string) (manifest, error) {
	m := make(manifest)
	if id == "" {
		return m, nil
	}
	err := c.readJSON(manifestPath(id), &m)
	return m, err
}

// A resolver combines a push with the modes and owners that the host has chosen.
type resolver struct {
	disk     survey
	previous manifest // of the visible tree
	next     manifest
	ledger   *ledger
	allowed  fs.FileMode // the complement of the umask
}

// resolve returns the manifest of a new tree.
func (c *copies) resolve(id string, index plan.Index, read reader) (manifest, error) {
	allowed, err := c.probeUmask()
	if err != nil {
		return nil, err
	}
	r := resolver{disk: newSurvey(c.dir), next: make(manifest), ledger: &c.ledger, allowed: allowed}
	r.previous, _ = c.manifest(c.current()) // if it was deleted, the disk alone decides
	for _, name := range index.Dirs() {
		r.next[name] = r.dir(name, index.DirMode(name))
	}
	for _, f := range index.Files {
		if f.Link != "" {
			r.next[f.Path] = entry{Kind: symlink, Link: f.Link}
			continue
		}
		data, err := read(f)
		if err != nil {
			return nil, err
		}
		e := r.file(f, plan.HasPrivateKey(data))
		e.Sum, e.Source = plan.Sum(data), path.Join(filesPath(id), f.Path)
		r.next[f.Path] = e
	}
	return r.next, nil
}

// probeUmask returns the permissions that the umask allows. umask(2) would change it for all threads.
func (c *copies) probeUmask() (fs.FileMode, error) {
	if err := errors.Join(c.root.RemoveAll(scratchPath), c.root.Mkdir(scratchPath, 0o777)); err != nil {
		return 0, err
	}
	return inspect(c.root, scratchPath).Mode.Perm(), c.root.Remove(scratchPath)
}

// newEntry returns the entry that the path had before its removal, or else one without
// permissions that has the owner of its directory, if this process can give files away.
func (r resolver) newEntry(name string, k kind) entry {
	if former := r.ledger.Removed[name]; former.Kind == k {
		return former
	}
	parent, ok := r.next[path.Dir(name)]
	if !ok {
		parent = r.disk.at(".")
	}
	e := entry{Kind: k, UID: parent.UID, GID: parent.GID}
	if k == directory {
		e.Mode = parent.Mode & fs.ModeSetgid
	}
	if os.Geteuid() != 0 {
		return e.ownedBySelf()
	}
	return e
}

// dir never opens a directory further than the host has.
func (r resolver) dir(name string, pushed plan.Mode) entry {
	e, previous, perm := r.disk.at(name), r.previous[name], fs.FileMode(pushed)
	if e.Kind != directory {
		e = previous
	}
	hostMode, adopted := r.ledger.HostDirs[name]
	switch {
	case e.Kind != directory:
		e = r.newEntry(name, directory)
		e.Mode = e.Mode&^fs.ModePerm | r.ledger.limit(name, cmp.Or(perm, e.Mode.Perm(), 0o755&r.allowed)) | 0o700
	case pushed != 0 && pushed != previous.Pushed && (previous.Pushed.Private() || previous.Pushed != 0 && !adopted):
		e.Mode = e.Mode&^0o077 | r.ledger.limit(name, cmp.Or(hostMode, perm))&0o077
	}
	if pushed.Private() {
		e.Mode &^= 0o077 &^ perm
	}
	e.Pushed = pushed
	return e
}

// file gives a file the owner of the one that it replaces, and the pushed mode as far as the host allows it.
func (r resolver) file(f plan.File, isKey bool) entry {
	e := r.replaced(f.Path)
	if e.Kind != regular {
		e = r.newEntry(f.Path, regular)
		e.Mode = cmp.Or(e.Mode, 0o644&r.allowed)
	} else if p := r.previous[f.Path]; e.Mode != p.Mode && (p.Kind != symlink || e.private()) {
		r.ledger.noteHostMode(f.Path, e)
	}
	mode := cmp.Or(fs.FileMode(f.Mode), e.Mode&0o666)
	if f.Mode == 0 && f.Executable {
		mode |= mode & 0o444 >> 2
	}
	switch {
	case !isKey || mode&0o004 == 0:
	case e.private():
		mode &= e.ceiling()
	case !r.hasKey(f.Path): // only the host can make a key world-readable
		mode &= 0o700
	}
	e.Mode = r.ledger.limit(f.Path, mode) | 0o400 // sync must be able to hash the file
	e.Pushed = f.Mode
	return e
}

// hasKey reports whether the directory has a regular file with a private key at a path.
func (r resolver) hasKey(name string) bool {
	if info, err := r.disk.root.Lstat(name); err != nil || !info.Mode().IsRegular() || info.Size() > plan.MaxFileBytes {
		return false
	}
	data, err := r.disk.root.ReadFile(name)
	return err == nil && plan.HasPrivateKey(data)
}

// replaced returns the file whose attributes a pushed file takes over, if there is one.
func (r resolver) replaced(name string) entry {
	found, previous := r.disk.at(name), r.previous[name]
	if previous.Kind == regular && found.Sum != previous.Sum { // deleted, or rewritten by an editor
		if found.Kind == regular {
			previous.Mode &= found.Mode
		}
		return previous
	}
	if found.Kind != symlink {
		return found
	}
	info, err := os.Stat(filepath.Join(r.disk.root.Name(), name))
	if err != nil || !info.Mode().IsRegular() {
		return entry{}
	}
	target := attributesOf(info)
	if previous.Kind != symlink {
		return target
	}
	// A push has chosen the target, and must not choose the owner that way.
	e := r.newEntry(name, regular)
	e.Mode = target.Mode
	if target.private() && target.GID != e.GID {
		e.Mode &= 0o700
	}
	return e
}

// absorb takes over the owners and modes that the host has given to intact entries, unless a mode
// grants what the push denies.
func (m manifest) absorb(disk survey, l *ledger) {
	for name, e := range m {
		found, pushed := disk.at(name), fs.FileMode(e.Pushed)
		if found.fingerprint() != e.fingerprint() {
			continue
		}
		e.UID, e.GID, e.Xattrs = found.UID, found.GID, found.Xattrs
		unrestricted := pushed == 0 || e.Kind == directory && !e.Pushed.Private()
		permitted := unrestricted || found.Mode&0o077&^pushed == 0 && (found.Mode^e.Mode)&0o100 == 0
		if permitted && found.Mode != e.Mode {
			l.noteHostMode(name, found)
			e.Mode = found.Mode
		}
		m[name] = e
	}
}
