package durable

import (
	"errors"
	"os"

	"golang.org/x/sys/windows"
)

// syncDir persists the creation, renaming and removal of files in a directory.
//
// Windows flushes only handles with write access, which os.Open does not request (golang/go#75541). Some file systems, and
// directories such as the root of a drive, cannot be flushed at all. syncDir then relies on the file system's own journal.
func syncDir(path string) error {
	name, err := windows.UTF16PtrFromString(path)
	if err != nil {
		return err
	}
	const share = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE
	dir, err := windows.CreateFile(name, windows.GENERIC_WRITE, share, nil, windows.OPEN_EXISTING, windows.FILE_FLAG_BACKUP_SEMANTICS, 0)
	if err == nil {
		err = errors.Join(windows.FlushFileBuffers(dir), windows.CloseHandle(dir))
	}
	for _, unavailable := range []error{nil, windows.ERROR_ACCESS_DENIED, windows.ERROR_SHARING_VIOLATION, windows.ERROR_INVALID_FUNCTION, errors.ErrUnsupported} {
		if errors.Is(err, unavailable) {
			return nil
		}
	}
	return &os.PathError{Op: "sync", Path: path, Err: err}
}
