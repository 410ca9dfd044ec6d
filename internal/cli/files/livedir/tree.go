package livedir

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

func filesPath(id string) string { return path.Join(treesPath, id, "files") }

// indexPath names the file that is written last and removed first, so a tree that has it is whole.
func indexPath(id string) string { return path.Join(treesPath, id, "index.json") }

// Index returns the index of a tree. The ID "" stands for no files.
func (d *Dir) Index(id string) (plan.Index, error) {
	if id == "" {
		return plan.Index{}, nil
	}
	data, err := d.root.ReadFile(indexPath(id))
	if err != nil {
		return plan.Index{}, err
	}
	return plan.DecodeIndex(data)
}

// Has reports whether the tree of a push exists.
func (d *Dir) Has(id string) bool {
	_, err := d.Index(id)
	return err == nil
}

// Contents is what a tree holds on the disk, which differs from its push if someone has edited it.
type Contents struct {
	Chunks plan.Chunks // of the index and the files
	id     string
	files  map[string]plan.File
}

// Read returns the contents of a tree. It leaves out whatever it cannot read, because the
// keyspace has the same chunks.
func (d *Dir) Read(id string) Contents {
	c := Contents{Chunks: make(plan.Chunks), id: id, files: make(map[string]plan.File)}
	index, _ := d.Index(id)
	c.Chunks.Add(index.Encode())
	tree, err := d.root.OpenRoot(filesPath(id))
	if err != nil {
		return c
	}
	defer tree.Close()
	for _, f := range index.Files {
		info, err := tree.Lstat(f.Path)
		if err != nil || !info.Mode().IsRegular() || info.Size() > plan.MaxFileBytes {
			continue
		}
		if data, err := tree.ReadFile(f.Path); err == nil {
			c.files[f.Path] = plan.File{Executable: info.Mode()&0o100 != 0, Chunks: c.Chunks.Add(data)}
		}
	}
	return c
}

// Build writes the tree of a push durably, without making it visible. A file that is unchanged
// in previous becomes a hard link, and so keeps its modification time.
func (d *Dir) Build(id string, index plan.Index, chunks plan.Chunks, previous Contents) error {
	if id == d.current() && d.Has(id) {
		return nil // someone has deleted the state, and the tree is still visible
	}
	top := filesPath(id)
	if err := d.removeTree(id); err != nil {
		return err
	}
	if err := d.steps(func() error { return d.root.MkdirAll(top, 0o755) }); err != nil {
		return err
	}
	tree, err := d.root.OpenRoot(top)
	if err != nil {
		return err
	}
	defer tree.Close()
	written := []string{treesPath, path.Dir(top), top}
	for _, dir := range index.Dirs() {
		if err := d.steps(func() error { return tree.Mkdir(dir, 0o755) }); err != nil {
			return err
		}
		written = append(written, path.Join(top, dir))
	}
	for _, f := range index.Files {
		err := d.steps(func() error {
			// Some file systems have no hard links. A copy is just as correct.
			if old, ok := previous.files[f.Path]; ok && old.Same(f) && d.root.Link(path.Join(filesPath(previous.id), f.Path), path.Join(top, f.Path)) == nil {
				return nil
			}
			written = append(written, path.Join(top, f.Path))
			return createFile(tree, f, chunks.Join(f.Chunks))
		})
		if err != nil {
			return err
		}
	}
	return d.steps(
		func() error { return d.fsync(written...) },
		func() error { return d.root.WriteFile(indexPath(id), index.Encode(), 0o644) },
		func() error { return d.fsync(indexPath(id), path.Dir(top)) },
	)
}

// createFile fails if the name exists, as it does on a file system that ignores case.
func createFile(tree *os.Root, f plan.File, data []byte) error {
	mode := fs.FileMode(0o644)
	if f.Executable {
		mode = 0o755
	}
	file, err := tree.OpenFile(f.Path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	if _, err := file.Write(data); err != nil {
		file.Close()
		return err
	}
	return file.Close()
}

func (d *Dir) removeTree(id string) error {
	return d.steps(
		func() error { return d.root.RemoveAll(indexPath(id)) },
		func() error { return d.root.RemoveAll(path.Join(treesPath, id)) },
	)
}

// Candidate returns the absolute path of a tree, after it has added links to the entries that
// others have put into the directory. The tree then looks as the directory will after the
// switch. Candidate fails if such an entry is in the way of the push.
func (d *Dir) Candidate(id string) (string, error) {
	index, err := d.Index(id)
	if err != nil {
		return "", err
	}
	found, err := d.scan(index)
	if err != nil {
		return "", err
	}
	if err := found.conflict(index); err != nil {
		return "", err
	}
	for _, name := range found.sharedDirs {
		if err := d.steps(func() error { return d.root.MkdirAll(path.Join(filesPath(id), name), 0o755) }); err != nil {
			return "", err
		}
	}
	for _, name := range found.foreign {
		link := path.Join(filesPath(id), name)
		err := d.steps(
			func() error { return d.root.MkdirAll(path.Dir(link), 0o755) },
			func() error { return d.root.RemoveAll(link) },
			func() error { return d.root.Symlink(filepath.Join(d.Path(), name), link) },
		)
		if err != nil {
			return "", err
		}
	}
	return filepath.Join(d.Path(), filesPath(id)), nil
}
