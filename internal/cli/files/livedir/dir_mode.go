package livedir

import (
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
)

// modePath is the only file that the layout of links keeps below Options.StateDir, where it outlasts the
// directory. It has the directory's entry, and is not created for a directory with defaultMode.
const modePath = "dir.json"

// defaultMode is the mode with which Open creates the directory.
const defaultMode fs.FileMode = 0o755

// SaveMode records the mode and the owner of the directory, which Open restores if it has to create the directory.
func (d *Dir) SaveMode() error {
	if !d.Intact() {
		return nil
	}
	return d.layout.saveMode(inspect(d.dir, "."))
}

func (c *copies) saveMode(top entry) error {
	if reflect.DeepEqual(top, c.ledger.Top) {
		return nil
	}
	c.ledger.Top = top
	return c.saveLedger()
}

func (l *links) saveMode(top entry) error {
	if reflect.DeepEqual(top, l.savedTop) || top.Mode == defaultMode && !l.hasSavedMode() {
		return nil
	}
	err := l.withModeStore(func(s *store) error { return s.replaceJSON(modePath, top) })
	if err == nil {
		l.savedTop = top
	}
	return err
}

func (l *links) restoreMode() error {
	if !l.hasSavedMode() {
		return nil
	}
	var top entry
	if err := l.withModeStore(func(s *store) error { return s.readJSON(modePath, &top) }); err != nil {
		return err
	}
	return setAttributesAt(l.dir, ".", top)
}

func (l *links) hasSavedMode() bool {
	location, err := storeLocation(l.Path(), l.opts.StateDir)
	if err == nil {
		_, err = os.Stat(filepath.Join(location, modePath))
	}
	return err == nil
}

// withModeStore calls use with the store that has modePath. The lock of l covers that file.
func (l *links) withModeStore(use func(*store) error) error {
	location, err := storeLocation(l.Path(), l.opts.StateDir)
	if err != nil {
		return err
	}
	root, err := openPrivate(location)
	if err != nil {
		return err
	}
	defer root.Close()
	return use(&store{root: root, location: location, perm: 0o700, opts: l.opts})
}
