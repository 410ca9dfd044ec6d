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

// newEntry returns an entry with the owner of its directory, if this process can give files away.
func (r resolver) newEntry(name string, k kind) entry {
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
	switch {
	case e.Kind != directory:
		e = r.newEntry(name, directory)
		e.Mode |= cmp.Or(perm, r.ledger.Private[name], 0o755&r.allowed) | 0o700
	case pushed != 0 && pushed != previous.Pushed && previous.Pushed.Private():
		e.Mode = e.Mode&^0o077 | cmp.Or(r.ledger.HostDirs[name], perm)&0o077
	}
	if pushed.Private() {
		e.Mode &^= 0o077 &^ perm
	}
	e.Pushed = pushed
	return e
}

// file gives a file the owner of the one that it replaces, and the pushed mode. It does not make a
// file world-readable that the host has made private, or that holds a private key.
func (r resolver) file(f plan.File, isKey bool) entry {
	e := r.replaced(f.Path)
	if e.Kind != regular {
		e = r.newEntry(f.Path, regular)
		e.Mode = cmp.Or(fs.FileMode(f.Mode), r.ledger.Private[f.Path], 0o644&r.allowed)
		if isKey && !e.private() {
			e.Mode = 0o600
		}
	}
	hostRestricts := !r.previous[f.Path].Pushed.Private() || r.ledger.Versions[0].Displaced[f.Path].private()
	readable := e.Mode & 0o444
	switch {
	case f.Mode == 0 && f.Executable:
		e.Mode = e.Mode&0o666 | readable>>2
	case f.Mode == 0:
		e.Mode &= 0o666
	case e.private() && !f.Mode.Private() && (isKey || hostRestricts):
		e.Mode = fs.FileMode(f.Mode) & (e.Mode | readable>>2 | 0o700)
	default:
		e.Mode = fs.FileMode(f.Mode)
	}
	e.Mode |= 0o400 // sync must be able to hash the file
	e.Pushed = f.Mode
	return e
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
func (m manifest) absorb(disk survey) {
	for name, e := range m {
		found, pushed := disk.at(name), fs.FileMode(e.Pushed)
		if found.fingerprint() != e.fingerprint() {
			continue
		}
		e.UID, e.GID, e.Xattrs = found.UID, found.GID, found.Xattrs
		unrestricted := pushed == 0 || e.Kind == directory && !e.Pushed.Private()
		if unrestricted || found.Mode&0o077&^pushed == 0 && (found.Mode^e.Mode)&0o100 == 0 {
			e.Mode = found.Mode
		}
		m[name] = e
	}
}
