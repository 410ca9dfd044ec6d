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
	defer func() { err = cmp.Or(err, syscall.Seteuid(0), syscall.Setegid(egid)) }()
	if err := cmp.Or(syscall.Setegid(gid), syscall.Seteuid(uid)); err != nil {
		return fmt.Errorf("switch to user %s: %w", name, err)
	}
	return f()
}

// handOver creates dir if needed, and transfers the files in it that root owns to the given
// user. It refuses a directory with unrelated contents, such as /srv.
func handOver(dir string, uid, gid int) error {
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
		if err == nil && ownerOf(info) == 0 {
			err = root.Lchown(path, uid, gid)
		}
		if errors.Is(err, fs.ErrNotExist) { // a running agent has deleted the file
			return nil
		}
		return err
	})
}

func ownerOf(info fs.FileInfo) int { return int(info.Sys().(*syscall.Stat_t).Uid) }
