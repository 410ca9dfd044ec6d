package agent

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"

	"github.com/meshkv/meshkv/internal/base/posixacl"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
)

// SocketFile is the name of a secured node's Unix socket in its data directory.
const SocketFile = "meshkv.sock"

// securityDir is the subdirectory of a data directory that only its owner can access.
const securityDir = "security"

// noGroup is the group ID that means that only the socket's owner may connect.
const noGroup = -1

// groupID resolves a group name or number to a group ID. It returns noGroup for the
// empty string.
func groupID(name string) (int, error) {
	if name == "" {
		return noGroup, nil
	}
	g, err := user.LookupGroup(name)
	if err != nil {
		g, err = user.LookupGroupId(name)
	}
	if err != nil {
		return noGroup, usererr.Usagef("--socket-group %q: there is no such group", display.Printable(name))
	}
	return strconv.Atoi(g.Gid)
}

// A localSocket is the node's Unix socket. Closing it removes the socket file.
type localSocket struct {
	net.Listener
	path string
	once sync.Once
}

func (s *localSocket) Close() error {
	s.once.Do(func() { os.Remove(s.path) })
	return s.Listener.Close()
}

// listenLocal creates the Unix socket in a data directory that this process has locked.
// Any existing socket was left by a killed process, and is replaced. The socket is
// created in a private subdirectory and then renamed, so it is never accessible before
// its permissions are set.
func listenLocal(dir string, group int) (net.Listener, error) {
	path, err := filepath.Abs(filepath.Join(dir, SocketFile))
	if err != nil {
		return nil, err
	}
	temp := filepath.Join(filepath.Dir(path), securityDir, "s") // the short name keeps temp no longer than path, because socket paths have a length limit
	os.Remove(temp)
	l, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: temp})
	if errors.Is(err, syscall.EINVAL) {
		return nil, fmt.Errorf("%s is too long for a Unix socket, whose path is limited to about 100 bytes; use a shorter --data-dir", path)
	}
	if err != nil {
		return nil, err
	}
	l.SetUnlinkOnClose(false)
	err = os.Chmod(temp, 0o600)
	if err == nil && group != noGroup {
		// The group may traverse the data directory, but the files in it stay private.
		err = errors.Join(grantGroup(temp, group, 0o6), grantGroup(filepath.Dir(path), group, 0o1))
	}
	if err == nil {
		err = os.Rename(temp, path)
	}
	if err != nil {
		l.Close()
		os.Remove(temp)
		return nil, err
	}
	return &localSocket{Listener: l, path: path}, nil
}

// grantGroup gives a group the permissions perm (three rwx bits) on a file. It uses an
// ACL if possible, because chown has two drawbacks: the process must be a member of the
// group, and a systemd unit with SystemCallFilter=~@privileged kills the process for
// calling it.
func grantGroup(path string, group int, perm os.FileMode) error {
	if err := posixacl.GrantGroup(path, group, perm); !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if err := os.Chown(path, -1, group); err != nil {
		return fmt.Errorf("cannot apply --socket-group: the file system has no ACLs, and changing the file's group failed: %w; add the agent's user to group %d (SupplementaryGroups= in systemd)", err, group)
	}
	return os.Chmod(path, info.Mode().Perm()|perm<<3)
}

// serveSocket serves the API on the Unix socket, where local users need no access
// token. If the socket cannot be created, the node runs without it.
func (a *Agent) serveSocket(sys System, group int) {
	l, err := sys.ListenLocal(a.settings.DataDir, group)
	if err != nil {
		a.log.Warn("cannot create the Unix socket; commands on this machine need an access token", "err", err)
		return
	}
	a.wg.Go(func() {
		if err := a.node.ServeLocal(l); err != nil {
			a.log.Warn("stopped serving the Unix socket", "err", err)
		}
	})
}
