//go:build unix

package packaged

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
)

// AsOwner makes the service's user the owner of the data directory dir, and calls f with
// that user's permissions. The files that f creates then belong to that user, and f
// cannot follow a symbolic link in dir to a file of root. The whole process changes its
// effective user meanwhile.
//
// u is nil without systemd. If the process is not root, or the service has no user of
// its own, AsOwner only calls f.
func (s Service) AsOwner(u Unit, dir string, f func() error) (err error) {
	name := cmp.Or(u["User"], s.User)
	if name == "" || os.Geteuid() != 0 {
		return f()
	}
	owner, err := user.Lookup(name)
	if errors.As(err, new(user.UnknownUserError)) && u["User"] == "" { // only the binary is installed
		return f()
	} else if err != nil {
		return fmt.Errorf("look up the service's user: %w; install the package, or run packaging/scripts/postinstall.sh", err)
	}
	uid, _ := strconv.Atoi(owner.Uid) // decimal on Unix
	gid, _ := strconv.Atoi(owner.Gid)
	if err := handOver(dir, uid, gid); err != nil {
		return fmt.Errorf("make %s the owner of data directory %s: %w", name, dir, err)
	}
	egid := os.Getegid()
	own, ownErr := os.Getgroups()
	ids, idsErr := owner.GroupIds()
	if err := cmp.Or(ownErr, idsErr); err != nil {
		return fmt.Errorf("look up the groups of root and %s: %w", name, err)
	}
	groups := make([]int, len(ids))
	for i, id := range ids {
		groups[i], _ = strconv.Atoi(id)
	}
	defer func() { err = cmp.Or(err, syscall.Seteuid(0), syscall.Setegid(egid), syscall.Setgroups(own)) }()
	if err := cmp.Or(syscall.Setgroups(groups), syscall.Setegid(gid), syscall.Seteuid(uid)); err != nil {
		return fmt.Errorf("switch to user %s: %w", name, err)
	}
	return f()
}

// handOver creates dir if needed, and transfers the files in it that root owns to the given
// user. It refuses a directory with unrelated contents, such as /srv.
//
// It does nothing below a directory of that user, who could replace dir with a link to any
// other directory, and can create dir without help.
func handOver(dir string, uid, gid int) error {
	for above := filepath.Clean(dir); above != filepath.Dir(above); {
		above = filepath.Dir(above)
		if info, err := os.Stat(above); err == nil && ownerOf(info) == uid {
			return nil
		}
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o710); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	info, err := root.Stat(".")
	if err != nil {
		return err
	}
	entries, err := fs.ReadDir(root.FS(), ".")
	if err != nil {
		return err
	}
	unused := !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != "lost+found" })
	ofNode := slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == "lock" && e.Type().IsRegular() })
	if !unused && !ofNode {
		if ownerOf(info) == uid {
			return nil
		}
		return errors.New("it contains files that are not meshkv's; set data-dir to a directory of its own")
	}
	return fs.WalkDir(root.FS(), ".", func(path string, e fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil {
			info, err = e.Info()
		}
		if err == nil && ownerOf(info) == 0 && (info.IsDir() || info.Mode().IsRegular()) {
			err = chownUnlessLinked(root, path, uid, gid)
		}
		if errors.Is(err, fs.ErrNotExist) { // a running agent has deleted the file
			return nil
		}
		return err
	})
}

// chownUnlessLinked changes the owner of a file, unless it has a second name: the user may
// have linked a file of root into the directory. It examines the open file, because the user
// can replace the name at any time.
func chownUnlessLinked(root *os.Root, path string, uid, gid int) error {
	f, err := root.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if !info.IsDir() && info.Sys().(*syscall.Stat_t).Nlink != 1 {
		return fmt.Errorf("%s belongs to root and has another hard link; remove it, or replace it with a copy", path)
	}
	return f.Chown(uid, gid)
}

func ownerOf(info fs.FileInfo) int { return int(info.Sys().(*syscall.Stat_t).Uid) }
