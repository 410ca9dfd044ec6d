package packaged

import (
	"context"
	"fmt"
	"path/filepath"
)

// MountDataDir mounts the file system that systemd has for the absolute path dir, if any. Otherwise
// the start of the unit would mount it over the files that have been written to dir. If the mount
// would hide an existing node, as hasNode reports, MountDataDir fails instead.
func (s Service) MountDataDir(ctx context.Context, dir string, hasNode bool) error {
	if _, err := s.Systemctl(ctx, "daemon-reload"); err != nil { // rereads /etc/fstab, as Enable will
		return err
	}
	point, err := s.pendingMount(ctx, dir)
	if point == "" {
		return err
	}
	if hasNode {
		return fmt.Errorf("the disk for %s is not mounted, and would hide the node in %s; stop the service. If the disk already holds a node, mount it. "+
			"Otherwise move this node's files to the disk, or remove the disk from /etc/fstab. Then repeat this command", point, dir)
	}
	if _, err := s.Systemctl(ctx, "start", point); err != nil { // systemd mounts the parents first
		return fmt.Errorf("cannot mount the disk for %s: %w; attach the disk, or correct /etc/fstab, and repeat this command", dir, err)
	}
	return nil
}

// pendingMount returns the innermost mount point of dir that systemd knows, unless it is mounted.
func (s Service) pendingMount(ctx context.Context, dir string) (string, error) {
	for dir = filepath.Clean(dir); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		switch mount, err := s.show(ctx, dir); {
		case err != nil, mount["ActiveState"] == "active":
			return "", err
		case mount["Where"] != "" && mount["LoadState"] == "loaded":
			return dir, nil
		}
	}
	return "", nil
}
