package livedir

import (
	"os"
	"path"
	"slices"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

func filesPath(id string) string { return path.Join(treesPath, id, "files") }

// indexPath names the file that is written last and removed first, so a tree that has it is whole.
func indexPath(id string) string { return path.Join(treesPath, id, "index.json") }

// Index returns the index of a tree. The ID "" stands for no files.
func (s *store) Index(id string) (plan.Index, error) {
	if id == "" {
		return plan.Index{}, nil
	}
	data, err := s.root.ReadFile(indexPath(id))
	if err != nil {
		return plan.Index{}, err
	}
	return plan.DecodeIndex(data)
}

// Has reports whether the tree of a push exists.
func (s *store) Has(id string) bool {
	_, err := s.Index(id)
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
func (s *store) Read(id string) Contents {
	c := Contents{Chunks: make(plan.Chunks), id: id, files: make(map[string]plan.File)}
	index, _ := s.Index(id)
	c.Chunks.Add(index.Encode())
	tree, err := s.root.OpenRoot(filesPath(id))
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

// A reader returns the contents of a pushed file.
type reader func(plan.File) ([]byte, error)

// build writes the tree of a push durably, without making it visible. A file that is unchanged
// in previous becomes a hard link, and so keeps its modification time.
func (s *store) build(id string, index plan.Index, read reader, previous Contents) error {
	top := filesPath(id)
	if err := s.removeTree(id); err != nil {
		return err
	}
	if err := s.steps(func() error { return s.root.MkdirAll(top, s.perm) }); err != nil {
		return err
	}
	tree, err := s.root.OpenRoot(top)
	if err != nil {
		return err
	}
	defer tree.Close()
	written := []string{treesPath, path.Dir(top), top}
	for _, dir := range index.Dirs() {
		if err := s.steps(func() error { return tree.Mkdir(dir, s.perm) }); err != nil {
			return err
		}
		written = append(written, path.Join(top, dir))
	}
	for _, f := range index.Files {
		err := s.steps(func() error {
			// Some file systems have no hard links. A copy is just as correct.
			if old, ok := previous.files[f.Path]; ok && old.Same(f) && s.root.Link(path.Join(filesPath(previous.id), f.Path), path.Join(top, f.Path)) == nil {
				return nil
			}
			written = append(written, path.Join(top, f.Path))
			return s.createFile(tree, f, read)
		})
		if err != nil {
			return err
		}
	}
	return s.steps(
		func() error { return fsync(s.root, written...) },
		func() error { return s.root.WriteFile(indexPath(id), index.Encode(), s.perm&0o666) },
		func() error { return fsync(s.root, indexPath(id), path.Dir(top)) },
	)
}

// createFile fails if the name exists, as it does on a file system that ignores case.
func (s *store) createFile(tree *os.Root, f plan.File, read reader) error {
	data, err := read(f)
	if err != nil {
		return err
	}
	mode := s.perm & 0o666
	if f.Executable {
		mode = s.perm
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

func (s *store) removeTree(id string) error {
	return s.steps(
		func() error { return s.root.RemoveAll(indexPath(id)) },
		func() error { return s.root.RemoveAll(path.Join(treesPath, id)) },
	)
}

// shows reports whether a reader of the directory gets the pushed contents of f.
func (s *store) shows(f plan.File) bool {
	info, err := s.dir.Stat(f.Path)
	if err != nil || !info.Mode().IsRegular() || info.Size() > plan.MaxFileBytes {
		return false
	}
	data, err := s.dir.ReadFile(f.Path)
	return err == nil && slices.Equal(make(plan.Chunks).Add(data), f.Chunks)
}
