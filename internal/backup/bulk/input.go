package bulk

import (
	"errors"
	"fmt"
	"io"
	"os"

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
			return nil, usererr.Usagef("%v", err)
		}
		info, err := f.Stat()
		switch {
		case err == nil && info.Mode().IsRegular():
			return f, nil
		case err == nil && info.IsDir():
			err = errors.New("is a directory")
		}
		defer f.Close()
		if err != nil {
			return nil, usererr.Usagef("%s: %v", in.Path, err)
		}
		from = f
	}
	f, err := CreateUnlinkedTemp()
	if err != nil {
		return nil, err
	}
	if _, err := io.Copy(f, from); err != nil {
		f.Close()
		return nil, fmt.Errorf("read %s: %w", in.Path, err)
	}
	return f, nil
}

// CreateUnlinkedTemp creates a temporary file and unlinks it, so that it disappears
// when it is closed.
func CreateUnlinkedTemp() (*os.File, error) {
	f, err := os.CreateTemp("", "meshkv-import-")
	if err == nil {
		os.Remove(f.Name())
	}
	return f, err
}
