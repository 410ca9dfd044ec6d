package transfer

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/kvfile"
	"github.com/meshkv/meshkv/internal/model/program"
)

// openSource is like openImport, but also accepts a directory. Each file in it becomes a key,
// which is named by the file's path.
func (t *Client) openSource(in bulk.Input, o *ImportOptions) (*importFile, error) {
	if info, err := os.Stat(in.Path); in.Reader != nil || err != nil || !info.IsDir() {
		return t.openImport(in, o)
	}
	if o.Format != "" || o.Columns != nil || o.Delimiter != "" {
		return nil, usererr.Usagef("%s is a directory, whose files are imported unparsed; omit --format, --columns and --delimiter", in.Path)
	}
	e, err := spoolImport(func(w io.Writer) error { return writeDirectory(w, in.Path) })
	if err != nil {
		return nil, fmt.Errorf("%s cannot be imported, and nothing was changed: %w", in.Path, err)
	}
	return e, nil
}

// writeDirectory writes a record without a line number for each file under dir, except in .git.
func writeDirectory(w io.Writer, dir string) error {
	root, err := os.OpenRoot(dir) // symbolic links cannot leave it
	if err != nil {
		return err
	}
	defer root.Close()
	return fs.WalkDir(root.FS(), ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.Name() == ".git" && d.IsDir():
			return fs.SkipDir
		case d.Name() == ".git" || d.IsDir():
			return nil
		}
		value, err := readValue(root, path)
		if err != nil {
			return fmt.Errorf("file %q: %w", path, err)
		}
		return writeRecord(w, kvfile.Record{Key: path, Value: value})
	})
}

func readValue(root *os.Root, path string) ([]byte, error) {
	switch info, err := root.Stat(path); {
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular():
		return nil, errors.New("it is neither a regular file nor a link to one; remove it")
	case info.Size() > program.MaxValue:
		return nil, errors.New(`it is larger than any keyspace accepts; "meshkv files push" distributes large files`)
	}
	return root.ReadFile(path)
}
