package livedir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// The paths that the layout of copies adds to its store.
const (
	ledgerPath    = "ledger.json"
	originalsPath = "originals" // the host's files that a push has replaced, by the ID of that push
	candidatePath = "candidate"
)

// copies is the layout of ordinary files. Its store is outside the directory, and only its owner can enter it.
type copies struct {
	*store
	dirLock   *os.File // excludes a process with another StateDir
	ledger    ledger
	omissions Omissions
}

// storeLocation returns the path of a directory's store below stateDir.
func storeLocation(dir, stateDir string) (string, error) {
	if stateDir == "" {
		return "", errors.New("this user has no home directory for the state; pass --copy-state")
	}
	resolved, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return "", err
	}
	location, err := filepath.Abs(filepath.Join(stateDir, fmt.Sprintf("%.40s-%.12s", filepath.Base(resolved), plan.Sum([]byte(resolved)))))
	if err != nil {
		return "", err
	}
	if _, inside := pathInside(resolved, location); inside {
		return "", usererr.Advised(fmt.Errorf("the state directory %s is inside the synced one; choose another with --copy-state", stateDir))
	}
	return location, nil
}

func openCopies(dir *os.Root, source string, o *Options) (*copies, error) {
	location, err := storeLocation(dir.Name(), o.StateDir)
	if err != nil {
		return nil, err
	}
	root, err := openPrivate(location)
	if err != nil {
		return nil, usererr.Advised(fmt.Errorf("open the state directory: %w; choose another with --copy-state", err))
	}
	c := &copies{store: &store{dir: dir, root: root, location: location, perm: 0o700, opts: o}, ledger: newLedger()}
	if err := c.load(source); err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

// openPrivate opens or creates a directory that no other user can enter.
func openPrivate(location string) (*os.Root, error) {
	if err := os.MkdirAll(location, 0o700); err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(location)
	if err != nil {
		return nil, err
	}
	if inspect(root, ".").UID != os.Geteuid() {
		err = fmt.Errorf("%s belongs to another user", location)
	} else {
		err = errors.Join(root.Chmod(".", 0o700), durable.SyncDir(filepath.Dir(location)))
	}
	if err != nil {
		root.Close()
		return nil, err
	}
	return root, nil
}

func (c *copies) load(source string) (err error) {
	if err := c.store.load(source); err != nil {
		return err
	}
	if c.dirLock, err = c.dir.Open("."); err != nil {
		return err
	}
	if err := tryLock(c.dirLock); err != nil {
		return err
	}
	err = c.readJSON(ledgerPath, &c.ledger)
	switch {
	case c.ledger.Format != ledgerFormat:
		return fmt.Errorf("%s has format %d, but this version of meshkv reads format %d; upgrade meshkv", c.location, c.ledger.Format, ledgerFormat)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return usererr.Advised(fmt.Errorf("%w; move %s away to adopt the directory again", err, c.location))
	}
	return nil
}

func (c *copies) close() {
	c.dirLock.Close()
	c.store.close()
}

func (c *copies) current() string { return c.ledger.Current }

func (c *copies) adopted() bool { return c.ledger.Adopted }

func (c *copies) saveLedger() error { return c.replaceJSON(ledgerPath, c.ledger) }

func (c *copies) build(id string, index plan.Index, read reader, previous Contents) error {
	m, err := c.resolve(id, index, read)
	if err != nil {
		return err
	}
	if err := c.store.build(id, index, read, previous); err != nil {
		return err
	}
	return c.replaceJSON(manifestPath(id), m)
}

// restoreTop gives a recreated directory its former attributes. If someone else has created it, that
// applies only if they kept the files private.
func (c *copies) restoreTop(created bool) error {
	top, disk := c.ledger.Top, newSurvey(c.dir)
	emptied := len(c.ledger.Owned) > 0
	for name := range c.ledger.Owned {
		emptied = emptied && !disk.at(name).isLeaf()
	}
	if top.Kind == directory && (created || emptied && top.private() && !disk.at(".").private()) {
		return setAttributesAt(c.dir, ".", top)
	}
	return nil
}

func (c *copies) shows(f plan.File) bool {
	target, _ := c.dir.Readlink(f.Path) // empty unless it is a link
	return target == f.Link && (f.Link != "" || c.store.shows(f))
}

func (c *copies) conflicts(id string) error {
	t, err := c.newTransition(id)
	if err != nil {
		return err
	}
	return t.conflict()
}

func (c *copies) switchTo(id string) error {
	t, err := c.newTransition(id)
	if err != nil {
		return err
	}
	if err := t.conflict(); err != nil && !c.state.ran(id) {
		return err
	}
	return t.run()
}

func (c *copies) repair() (missing []string, err error) {
	if c.state.Live.ID == "" {
		return nil, nil
	}
	t, err := c.newTransition(c.state.Live.ID)
	if err != nil {
		return nil, err
	}
	differs := false // in more than a mode
	for _, name := range t.changed() {
		found := t.disk.at(name)
		if found.Kind == absent {
			missing = append(missing, name)
		}
		differs = differs || found.fingerprint() != t.want[name].fingerprint()
	}
	if differs {
		if err := c.RequireReload(); err != nil {
			return nil, err
		}
	}
	if err := t.run(); err != nil {
		return nil, err
	}
	return missing, t.conflict()
}

// parents returns the existing directories that hold the owned paths.
func (c *copies) parents() []string {
	disk, dirs := newSurvey(c.dir), make(manifest)
	for name := range c.ledger.Owned {
		if e := disk.at(path.Dir(name)); e.Kind == directory {
			dirs[path.Dir(name)] = e
		}
	}
	return dirs.paths()
}

// removeTemps deletes the temporary file that a crash or an error has left.
func (c *copies) removeTemps() error {
	return each(c.parents(), func(dir string) error {
		temp := path.Join(dir, c.ledger.Temp)
		if _, err := c.dir.Lstat(temp); errors.Is(err, fs.ErrNotExist) { // the directory may be read-only
			return nil
		}
		return c.dir.Remove(temp)
	})
}

// save durably copies a file or link of from to a path of the store.
func (c *copies) save(from *os.Root, name string, e entry, saved string) error {
	e = e.ownedBySelf()
	e.Source, e.Mode = name, e.Mode&0o100|0o600
	stored, parents := newSurvey(c.root), []string{"."}
	obstacle := scratchPath
	if stored.at(saved).Kind == directory {
		obstacle = saved
	}
	for dir := path.Dir(saved); dir != "."; dir = path.Dir(dir) {
		parents = append(parents, dir)
		if stored.at(dir).isLeaf() {
			obstacle = dir // an earlier attempt has saved a file there
		}
	}
	return c.steps(
		func() error { return errors.Join(c.root.RemoveAll(scratchPath), c.root.RemoveAll(obstacle)) },
		func() error { return c.root.MkdirAll(path.Dir(saved), c.perm) },
		func() error { return create(c.root, scratchPath, e, from, true) },
		func() error { return c.root.Rename(scratchPath, saved) },
		func() error { return fsync(c.root, parents...) },
	)
}
