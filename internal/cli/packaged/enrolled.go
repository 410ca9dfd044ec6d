package packaged

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/meshkv/meshkv/internal/base/durable"
)

// EnrolledLink returns the path of the link that [Service.MarkEnrolled] creates. It is a link to the
// unit file because "systemctl disable" removes those: the mark outlives a lost data directory, but
// not the retirement of the node. The target in its path does not exist, so it starts nothing.
func (s Service) EnrolledLink() string {
	return filepath.Join(filepath.Dir(s.DropIns), "meshkv-enrolled.target.wants", unitName)
}

// Enrolled reports whether the unit has stayed enabled since its node entered a secured cluster.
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
