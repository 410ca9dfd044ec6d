package agent

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/packaged"
	"github.com/meshkv/meshkv/internal/format/display"
)

// CheckReadable returns an error for each of the paths that root can read, but the agent's user
// cannot. That user is the one of the unit, which may be nil, or else the owner of dataDir.
// CheckReadable does nothing unless the process runs as root, and skips paths that do not exist.
//
// fatal is false if the agent may still start: the unit overrides file permissions, or root starts
// the agent, which then reads its files before it changes its user.
func CheckReadable(paths []string, dataDir string, unit packaged.Unit) (errs []error, fatal bool) {
	if os.Geteuid() != 0 {
		return nil, false
	}
	fromUnit := unitAccount(unit)
	a := cmp.Or(fromUnit, ownerAccount(dataDir))
	if a == nil {
		return nil, false
	}
	var denied []string
	for _, path := range paths {
		// Opening a pipe, such as /dev/stdin, could block.
		if info, err := os.Stat(path); err != nil || !info.IsDir() && !info.Mode().IsRegular() {
			continue
		}
		// The error for a directory covers its files.
		if !slices.Contains(denied, filepath.Dir(path)) && a.isDenied(path, os.O_RDONLY) {
			denied, errs = append(denied, filepath.Clean(path)), append(errs, a.explainDenial(path))
		}
	}
	return errs, fromUnit != nil && !unit.HasCapability("cap_dac_read_search") && !unit.HasCapability("cap_dac_override")
}

// An account is the Unix user that an agent runs as.
type account struct {
	name     string
	origin   string // why the agent runs as this user
	uid, gid int
	groups   []int
}

// newAccount returns the account of u, with the groups that systemd would give it.
func newAccount(u *user.User, origin string) *account {
	a := &account{name: u.Username, origin: origin}
	a.uid, _ = strconv.Atoi(u.Uid) // IDs are numbers on Linux
	a.gid, _ = strconv.Atoi(u.Gid)
	groups, _ := u.GroupIds() // a user without an entry in the user database has none
	a.groups = groupIDs(groups)
	return a
}

// unitAccount returns the user of the unit, or nil if that user is root or unknown.
func unitAccount(unit packaged.Unit) *account {
	u, err := user.Lookup(unit["User"])
	if err != nil {
		u, err = user.LookupId(unit["User"])
	}
	if err != nil || u.Uid == "0" {
		return nil
	}
	a := newAccount(u, "the user of meshkv.service")
	if ids := groupIDs(strings.Fields(unit["Group"])); len(ids) > 0 {
		a.gid = ids[0]
	}
	a.groups = append(a.groups, groupIDs(strings.Fields(unit["SupplementaryGroups"]))...)
	return a
}

// ownerAccount returns the user to whom switchToDirOwner would switch, or nil.
func ownerAccount(dataDir string) *account {
	owner, _ := soleOwner(dataDir) // Check reports an unreadable directory
	if owner == nil {
		return nil
	}
	uid := strconv.Itoa(int(owner.Uid))
	u, err := user.LookupId(uid)
	if err != nil {
		u = &user.User{Username: uid, Uid: uid, Gid: strconv.Itoa(int(owner.Gid))}
	}
	a := newAccount(u, "the owner of "+dataDir)
	a.groups = append(a.groups, int(owner.Gid))
	return a
}

// groupIDs converts the names or numbers of groups to IDs, and skips unknown names.
func groupIDs(groups []string) (ids []int) {
	for _, group := range groups {
		if g, err := user.LookupGroup(group); err == nil {
			group = g.Gid
		}
		if id, err := strconv.Atoi(group); err == nil {
			ids = append(ids, id)
		}
	}
	return ids
}

// isDenied reports whether the user lacks the permission to open path. The kernel decides, so
// ACLs count. It returns false if the process may not change its identity, as in some containers.
func (a *account) isDenied(path string, flag int) bool {
	denied := make(chan bool)
	go func() {
		// These calls change only the current thread. It stays locked, so the runtime
		// never reuses it.
		runtime.LockOSThread()
		if errors.Join(unix.Setgroups(a.groups), unix.Setfsgid(a.gid), unix.Setfsuid(a.uid)) != nil {
			denied <- false
			return
		}
		f, err := os.OpenFile(path, flag, 0)
		if err == nil {
			f.Close()
		}
		denied <- errors.Is(err, fs.ErrPermission)
	}()
	return <-denied
}

// explainDenial returns the error for a path that the user cannot open. The fix is an ACL, because
// another owner or group could lock out an application that shares the file, such as Consul.
func (a *account) explainDenial(path string) error {
	path, _ = filepath.Abs(path)
	target, _ := filepath.EvalSymlinks(path)
	obstacle, action, permission := path, "read", "rX"
	dirs := append(parentDirs(path), parentDirs(target)...)
	// O_PATH needs no permission to read the directory, but resolving "." needs that to enter it.
	if i := slices.IndexFunc(dirs, func(dir string) bool { return a.isDenied(dir+"/.", unix.O_PATH) }); i >= 0 {
		obstacle, action, permission = dirs[i], "enter the directory", "x"
	}
	var mode fs.FileMode
	if info, err := os.Stat(obstacle); err == nil {
		mode = info.Mode().Perm()
	}
	uid, gid, _ := fileOwner(obstacle)
	return usererr.Usagef("the agent cannot %s %s (owner %d, group %d, mode %04o), because it runs as %s, %s; run: setfacl -m u:%[6]s:%[8]s %s",
		action, obstacle, uid, gid, mode, a.name, a.origin, permission, display.ShellQuote(obstacle))
}

// parentDirs returns the directories above an absolute path, outermost first.
func parentDirs(path string) []string {
	dir := filepath.Dir(path)
	if dir == path {
		return nil
	}
	return append(parentDirs(dir), dir)
}
