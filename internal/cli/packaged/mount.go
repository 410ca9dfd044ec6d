package packaged

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/meshkv/meshkv/internal/base/durable"
)

// MountDataDir mounts the file system that systemd has for the absolute path dir, if any. Otherwise
// the start of the unit would mount it over the files that have been written to dir. MountDataDir fails
// if the mount would hide an existing node, as hasNode reports, or if a recorded disk is missing.
func (s Service) MountDataDir(ctx context.Context, dir string, hasNode bool) error {
	if _, err := s.Systemctl(ctx, "daemon-reload"); err != nil { // rereads /etc/fstab, as Enable will
		return err
	}
	mount, err := s.mountOf(ctx, dir)
	if err != nil {
		return err
	}
	if mount != nil && !mount.active() {
		if hasNode {
			return fmt.Errorf("the disk for %s is not mounted, and would hide the node in %s; stop the service. If the disk already holds a node, mount it. "+
				"Otherwise move this node's files to the disk, or remove the disk from /etc/fstab. Then repeat this command", mount["Where"], dir)
		}
		if _, err := s.Systemctl(ctx, "start", mount["Where"]); err != nil { // systemd mounts the parents first
			return fmt.Errorf("cannot mount the disk for %s: %w; attach the disk, or correct /etc/fstab, and repeat this command", dir, err)
		}
	}
	if hasNode {
		return nil
	}
	return s.CheckRecordedDisk(ctx)
}

// mountOf returns the unit of the innermost mount point of dir that systemd knows, whether or
// not it is mounted. It returns nil if dir is on the root file system.
func (s Service) mountOf(ctx context.Context, dir string) (Unit, error) {
	for dir = filepath.Clean(dir); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		mount, err := s.show(ctx, dir)
		if err != nil || mount.active() || mount["Where"] != "" && mount["LoadState"] == "loaded" {
			return mount, err
		}
	}
	return nil, nil
}

func (u Unit) active() bool { return u["ActiveState"] == "active" }

// diskRecord returns the path of the file that [Service.RecordDisk] writes. systemd ignores a file with this name.
func (s Service) diskRecord() string { return filepath.Join(s.DropIns, "data-disk") }

// RecordDisk records the mount point of dir if the unit does not require it: with ZFS, a script or a symbolic link.
// systemd starts the unit without such a disk, whose absence otherwise looks like a directory that was emptied on purpose.
func (s Service) RecordDisk(ctx context.Context, dir string) error {
	target, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return err
	}
	mount, err := s.mountOf(ctx, target)
	if err != nil {
		return err
	}
	// The unit requires the configured mounts of dir, but not those behind a symbolic link.
	required := mount["FragmentPath"] != "" && mount["Transient"] != "yes" && target == filepath.Clean(dir)
	if mount == nil || required {
		return os.RemoveAll(s.diskRecord())
	}
	if err := os.MkdirAll(s.DropIns, 0o755); err != nil {
		return err
	}
	return errors.Join(durable.ReplaceFile(s.diskRecord(), []byte(mount["Where"]+"\n")), durable.SyncDir(filepath.Dir(s.DropIns)))
}

// ErrDiskMissing means that nothing is mounted at the mount point that [Service.RecordDisk] has recorded.
var ErrDiskMissing = errors.New("this host's data disk is not mounted")

// CheckRecordedDisk returns [ErrDiskMissing] if a disk has been recorded, and is not mounted.
// Call it only if the data directory has no node, because the node may have been moved off the disk.
func (s Service) CheckRecordedDisk(ctx context.Context) error {
	text, err := os.ReadFile(s.diskRecord())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	point := strings.TrimSuffix(string(text), "\n")
	if mount, err := s.show(ctx, point); err != nil || mount.active() {
		return err
	}
	return fmt.Errorf("%w at %s; mount it. If the disk is gone permanently, run 'systemctl stop meshkv', and delete %s", ErrDiskMissing, point, s.diskRecord())
}
