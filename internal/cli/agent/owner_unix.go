//go:build unix

package agent

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// switchToDirOwner drops root privileges to the user who owns the data directory dir
// and all its entries. The files that this process creates then stay usable by a
// service that runs as that user. It does nothing unless the process runs as root.
func switchToDirOwner(dir string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	owner, err := soleOwner(dir)
	if owner == nil {
		return err
	}
	for _, err := range []error{syscall.Setgroups([]int{int(owner.Gid)}), syscall.Setgid(int(owner.Gid)), syscall.Setuid(int(owner.Uid))} {
		if err != nil {
			return fmt.Errorf("switch to the owner of data directory %s: %w", dir, err)
		}
	}
	return nil
}

// soleOwner returns the owner of dir and all its entries. It returns nil if that is root, or
// if there is no such user.
func soleOwner(dir string) (*syscall.Stat_t, error) {
	owner, ok := ownerOf(dir)
	if !ok || owner.Uid == 0 {
		return nil, nil
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		if of, ok := ownerOf(filepath.Join(dir, e.Name())); !ok || of.Uid != owner.Uid {
			// A file has another owner, for example because root ran a node here. The
			// directory's owner could not use that file.
			return nil, nil
		}
	}
	return owner, nil
}

// fileOwner returns the user and group that own a file. ok is false if the file does not exist.
func fileOwner(path string) (uid, gid int, ok bool) {
	info, err := os.Stat(path)
	if err != nil {
		return 0, 0, false
	}
	stat := info.Sys().(*syscall.Stat_t)
	return int(stat.Uid), int(stat.Gid), true
}

func ownerOf(path string) (*syscall.Stat_t, bool) {
	info, err := os.Lstat(path)
	if err != nil {
		return nil, false
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	return stat, ok
}
