package bulk

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"syscall"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/usererr"
)

// An Input is the source of a restore or an import: Reader if it is not nil, and
// otherwise the file at Path. With a Reader, Path only names the input in messages,
// where "-" is shown as "stdin".
type Input struct {
	Path   string
	Reader io.Reader
}

// Name returns the name of the input for messages.
func (in Input) Name() string {
	if in.Path == "-" {
		return "stdin"
	}
	return in.Path
}

// Open returns the input as a file that can be read repeatedly. It copies a Reader or
// a pipe to a temporary file.
func (in Input) Open() (*os.File, error) {
	from := in.Reader
	if from == nil {
		f, err := os.Open(in.Path)
		if err != nil {
			return nil, usererr.Usagef("%w", err)
		}
		info, err := f.Stat()
		switch {
		case err == nil && info.Mode().IsRegular():
			return f, nil
		case err == nil && info.IsDir():
			err = syscall.EISDIR
		}
		defer f.Close()
		if err != nil {
			return nil, usererr.Usagef("%s: %w", in.Path, err)
		}
		from = f
	}
	return Spool(func(w io.Writer) error {
		if _, err := io.Copy(w, from); err != nil {
			return fmt.Errorf("read %s: %w", in.Path, err)
		}
		return nil
	})
}

// Spool returns a temporary file with the output of write. The file is unlinked, so it
// disappears when it is closed.
func Spool(write func(io.Writer) error) (*os.File, error) {
	f, err := durable.CreateUnlinked("", "meshkv-import-")
	if err != nil {
		return nil, fmt.Errorf("the input needs a temporary file; set TMPDIR to a writable directory: %w", err)
	}
	w := bufio.NewWriter(f)
	if err = write(w); err == nil {
		err = w.Flush()
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}
