package mountns

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// helperName is the first argument of a process that sets up the mounts.
const helperName = "meshkv-mount"

// Wrap changes cmd, whose SysProcAttr must be set, so that it sees candidate at dir. Each link in the
// candidate that leads to the same name in dir is replaced with a read-only mount of that entry, so a candidate
// serves one command. A user other than root also gets a user namespace, with the same IDs.
func Wrap(cmd *exec.Cmd, candidate, dir string) {
	cmd.Args = append([]string{helperName, candidate, dir, cmd.Path}, cmd.Args...)
	cmd.Path = "/proc/self/exe" // Go cannot run code between fork and exec
	attr := cmd.SysProcAttr
	attr.Cloneflags |= unix.CLONE_NEWNS
	if uid, gid := os.Geteuid(), os.Getegid(); uid != 0 {
		attr.Cloneflags |= unix.CLONE_NEWUSER
		attr.UidMappings = []syscall.SysProcIDMap{{ContainerID: uid, HostID: uid, Size: 1}}
		attr.GidMappings = []syscall.SysProcIDMap{{ContainerID: gid, HostID: gid, Size: 1}}
		attr.AmbientCaps = []uintptr{unix.CAP_SYS_ADMIN}
	}
}

// init runs the helper. Only an init function is certain to run on the main thread, to which the
// capabilities and the parent-death signal belong.
func init() {
	if len(os.Args) < 5 || os.Args[0] != helperName {
		return
	}
	err := mount(os.Args[1], os.Args[2])
	if err == nil {
		err = unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0)
	}
	if err == nil {
		err = syscall.Exec(os.Args[3], os.Args[4:], os.Environ())
	}
	fmt.Fprintln(os.Stderr, "meshkv:", err)
	os.Exit(1)
}

func mount(candidate, dir string) error {
	if err := unix.Mount("", "/", "", unix.MS_SLAVE|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("stop mount propagation: %w", err)
	}
	if candidate == dir {
		return bind(candidate, dir)
	}
	names, err := ReadOnly(candidate, dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := mountTarget(filepath.Join(candidate, name), filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return bind(candidate, dir)
}

// mountTarget replaces a link with a read-only mount of its target.
func mountTarget(link, target string) error {
	if err := os.Remove(link); err != nil {
		return err
	}
	info, err := os.Stat(target)
	switch {
	case errors.Is(err, fs.ErrNotExist): // its owner has just deleted it
		return nil
	case err != nil:
	case info.IsDir():
		err = os.Mkdir(link, 0o700)
	default:
		err = os.WriteFile(link, nil, 0o600)
	}
	if err != nil {
		return err
	}
	if err := bind(target, link); err != nil {
		return err
	}
	if err := makeReadOnly(link); err != nil {
		return fmt.Errorf("make the mount of %s read-only: %w", target, err)
	}
	return nil
}

// makeReadOnly protects a bind mount and, from Linux 5.12 on, the mounts below it.
func makeReadOnly(name string) error {
	err := unix.MountSetattr(unix.AT_FDCWD, name, unix.AT_RECURSIVE, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
	if !errors.Is(err, unix.ENOSYS) {
		return err
	}
	var stat unix.Statfs_t
	if err := unix.Statfs(name, &stat); err != nil {
		return err
	}
	locked := uintptr(stat.Flags) & (unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC) // a user namespace may not clear these
	return unix.Mount("", name, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY|locked, "")
}

func bind(source, target string) error {
	if err := unix.Mount(source, target, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("mount %s at %s: %w", source, target, err)
	}
	return nil
}
