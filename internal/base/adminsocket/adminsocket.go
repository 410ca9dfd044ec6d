// Package adminsocket creates the Unix socket on which a node grants all permissions to the
// users who may open it.
package adminsocket

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"

	"github.com/meshkv/meshkv/internal/base/posixacl"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/usererr"
)

// securityDir is the subdirectory of a secured node's data directory that only its owner can access.
const securityDir = "security"

// GroupID resolves a group name or number.
func GroupID(name string) (int, error) {
	g, err := user.LookupGroup(name)
	if err != nil {
		g, err = user.LookupGroupId(name)
	}
	if err != nil {
		return 0, setting.Errorf("%s %q: there is no such group", setting.SocketGroup, name)
	}
	return strconv.Atoi(g.Gid)
}

// A socket removes its file when it is closed, unless the application has replaced the file.
type socket struct {
	net.Listener
	path string
	file os.FileInfo
	once sync.Once
}

func (s *socket) Close() error {
	s.once.Do(func() {
		if now, err := os.Lstat(s.path); err == nil && os.SameFile(now, s.file) {
			os.Remove(s.path)
		}
	})
	return s.Listener.Close()
}

// Listen creates a socket at path, for its owner and, unless group is empty, for that group.
// If the socket is in dataDir, the group may traverse that directory, but the files in it stay
// private. Listen replaces a socket that a killed process has left, and no other file.
//
// The socket is created in a private directory and then renamed, so it is never accessible
// before its permissions are set.
func Listen(path, group, dataDir string) (net.Listener, error) {
	inDataDir := dataDir != "" && filepath.Dir(path) == filepath.Clean(dataDir)
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	if err := checkUnused(path); err != nil {
		return nil, err
	}
	private := filepath.Join(filepath.Dir(path), securityDir) // a full disk has no room for a new directory
	if info, err := os.Stat(private); !inDataDir || err != nil || info.Mode().Perm()&0o077 != 0 {
		private = filepath.Join(filepath.Dir(path), fmt.Sprintf(".%08x", rand.Uint32()))
		if err := os.Mkdir(private, 0o700); err != nil {
			return nil, err
		}
		defer os.Remove(private)
	}
	temp := filepath.Join(private, "s") // no longer than the default path
	os.Remove(temp)
	defer os.Remove(temp)
	l, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: temp})
	if errors.Is(err, syscall.EINVAL) {
		return nil, setting.Errorf("%s is too long for a Unix socket, whose path is limited to about 100 bytes; use a shorter %s or %s", path, setting.DataDir, setting.AdminSocket)
	}
	if err != nil {
		return nil, err
	}
	l.SetUnlinkOnClose(false)
	s := &socket{Listener: l, path: path}
	err = os.Chmod(temp, 0o600)
	if err == nil && group != "" {
		err = grantGroup(temp, group, 0o6)
	}
	if err == nil && group != "" && inDataDir {
		err = grantGroup(filepath.Dir(path), group, 0o1)
	}
	if err == nil {
		err = os.Rename(temp, path)
	}
	if err == nil {
		s.file, err = os.Lstat(path)
	}
	if err != nil {
		l.Close()
		return nil, err
	}
	return s, nil
}

// checkUnused returns an error if path is a socket that a process listens on, or another kind of file.
func checkUnused(path string) error {
	info, err := os.Lstat(path)
	if err != nil {
		return nil // creating the socket reports any error other than a missing file
	}
	if info.Mode()&os.ModeSocket == 0 {
		return fmt.Errorf("%s exists, and is not a socket", path)
	}
	conn, err := net.Dial("unix", path)
	if err != nil {
		return nil
	}
	conn.Close()
	return fmt.Errorf("%s is in use by another listener", path)
}

// grantGroup gives a group the permissions perm (three rwx bits) on a file. It uses an
// ACL if possible, because chown has two drawbacks: the process must be a member of the
// group, and a systemd unit with SystemCallFilter=~@privileged kills the process for
// calling it.
func grantGroup(path, name string, perm os.FileMode) error {
	group, err := GroupID(name)
	if err != nil {
		return err
	}
	if err := posixacl.GrantGroup(path, group, perm); !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if err := os.Chown(path, -1, group); err != nil {
		return usererr.Advised(setting.Errorf("cannot apply %s: the file system has no ACLs, and changing the file's group failed: %w; add the node's user to group %d (SupplementaryGroups= in systemd)", setting.SocketGroup, err, group))
	}
	return os.Chmod(path, info.Mode().Perm()|perm<<3)
}
