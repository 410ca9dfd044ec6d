package durable

import "os"

// SyncFile flushes a file's data and metadata to disk.
func SyncFile(f *os.File) error {
	if m := mountOf(f.Name()); m != nil {
		return m.fsync()
	}
	return f.Sync()
}

// SyncData is like SyncFile, but skips the file's timestamps where the system allows that.
func SyncData(f *os.File) error {
	if m := mountOf(f.Name()); m != nil {
		return m.fsync()
	}
	return datasync(f)
}

// SyncDir persists the creation, renaming and removal of files in a directory.
func SyncDir(path string) error {
	m := mountOf(path)
	if m == nil {
		return syncDir(path)
	}
	if _, err := os.Stat(path); err != nil {
		return err
	}
	return m.fsync()
}
