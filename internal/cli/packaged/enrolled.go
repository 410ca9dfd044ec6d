package packaged

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/meshkv/meshkv/internal/base/durable"
)

// EnrolledLink returns the path of the link that [Service.MarkEnrolled] creates. It is a link to the
// unit file because "systemctl disable" removes those: the mark outlives a lost data directory, but
// not the retirement of the node. The target in its path does not exist, so it starts nothing.
func (s Service) EnrolledLink() string {
	return filepath.Join(filepath.Dir(s.DropIns), "meshkv-enrolled.target.wants", unitName)
}

// Enrolled reports whether the unit has stayed enabled since its node was last seen in a secured cluster.
func (s Service) Enrolled() bool {
	_, err := os.Lstat(s.EnrolledLink())
	return s.DropIns != "" && err == nil
}

// MarkEnrolled records that the service's node is a member of a secured cluster. Enable the unit
// first, because the link alone makes systemd report the unit as enabled.
func (s Service) MarkEnrolled(u Unit) error {
	link := s.EnrolledLink()
	dir := filepath.Dir(link)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := os.Chmod(dir, 0o755); err != nil { // the service's user must see the link, whatever the umask
		return err
	}
	if err := os.Symlink(u["FragmentPath"], link); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return errors.Join(durable.SyncDir(dir), durable.SyncDir(filepath.Dir(dir)))
}

// enrolledFile is an empty file in the data directory of a node that "meshkv init" or "meshkv join" has set up.
const enrolledFile = "service-enrolled"

// MarkDataDir lets [Service.RestoreMark] recognize the node in dir. Call it within [Service.AsOwner].
func MarkDataDir(dir string) error {
	if err := os.WriteFile(filepath.Join(dir, enrolledFile), nil, 0o600); err != nil {
		return err
	}
	return durable.SyncDir(dir)
}

// RestoreMark repeats [Service.MarkEnrolled] if the unit was disabled, but has been enabled again
// with the same node in the data directory dir.
func (s Service) RestoreMark(ctx context.Context, dir string) error {
	if s.Enrolled() {
		return nil
	}
	if _, err := os.Lstat(filepath.Join(dir, enrolledFile)); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	u, err := s.Unit(ctx)
	if u == nil {
		return err
	}
	// u.Enabled is cached, and stays true until a concurrent "systemctl disable" has reloaded systemd.
	state, err := s.Systemctl(ctx, "is-enabled", unitName)
	if _, disabled := errors.AsType[*exec.ExitError](err); disabled {
		return ctx.Err()
	} else if err != nil || strings.TrimSpace(state) != "enabled" {
		return err
	}
	return s.MarkEnrolled(u)
}
