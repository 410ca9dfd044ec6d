package durable

import (
	"errors"
	"os"

	"golang.org/x/sys/windows"
)

// CreateUnlinked is like [os.CreateTemp], but the file disappears when it is closed or the process exits.
// Windows cannot remove an open file, so its name stays visible until then.
func CreateUnlinked(dir, pattern string) (*os.File, error) {
	f, err := os.CreateTemp(dir, pattern)
	if err != nil {
		return nil, err
	}
	name := f.Name()
	if err = f.Close(); err == nil {
		f, err = os.OpenFile(name, os.O_RDWR|windows.O_FILE_FLAG_DELETE_ON_CLOSE, 0)
	}
	if err != nil {
		return nil, errors.Join(err, os.Remove(name))
	}
	return f, nil
}
