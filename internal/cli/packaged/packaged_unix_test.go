//go:build unix

package packaged

import (
	"errors"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"testing"
)

func TestCanWrite(t *testing.T) {
	u := Unit{"ProtectSystem": "strict", "StateDirectory": "meshkv", "ReadWritePaths": `-/mnt/a "/mnt/b c"`, "BindPaths": "/disk:/data:rbind"}
	for dir, want := range map[string]bool{
		"/var/lib/meshkv": true, "/var/lib/meshkv/x": true, "/mnt/a/x": true, "/mnt/b c": true, "/data": true,
		"/var/lib/meshkv2": false, "/mnt": false, "/mnt/ab": false,
	} {
		if got := u.CanWrite(dir); got != want {
			t.Errorf("%s: got %v, want %v", dir, got, want)
		}
	}
}

func TestCanBind(t *testing.T) {
	const bind = "cap_net_bind_service"
	for _, c := range []struct {
		unit Unit
		port int
		want bool
	}{
		{Unit{"User": "meshkv"}, 53, false},
		{Unit{"User": "meshkv"}, 1024, true},
		{Unit{"User": "meshkv", "AmbientCapabilities": bind}, 53, false},
		{Unit{"User": "meshkv", "CapabilityBoundingSet": bind}, 53, false},
		{Unit{"User": "meshkv", "AmbientCapabilities": bind, "CapabilityBoundingSet": bind}, 53, true},
	} {
		if got := c.unit.canBind(c.port, 1024); got != c.want {
			t.Errorf("%v, port %d: got %v, want %v", c.unit, c.port, got, c.want)
		}
	}
}

func TestAsOwner(t *testing.T) {
	nobody, err := user.Lookup("nobody")
	if err != nil || os.Geteuid() != 0 {
		t.Skip("needs root, and the user nobody")
	}
	s, dir := Service{User: "nobody"}, t.TempDir()
	if err := errors.Join(os.Chmod(filepath.Dir(dir), 0o755), os.WriteFile(filepath.Join(dir, "old"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	create := func() error { return os.WriteFile(filepath.Join(dir, "new"), nil, 0o600) }
	if s.AsOwner(nil, dir, create) == nil {
		t.Error("took over a directory with unrelated files")
	}
	if err := errors.Join(os.WriteFile(filepath.Join(dir, "lock"), nil, 0o600), s.AsOwner(nil, dir, create)); err != nil || os.Geteuid() != 0 {
		t.Fatalf("got %v as user %d", err, os.Geteuid())
	}
	for _, name := range []string{".", "old", "new"} {
		if info, err := fs.Stat(os.DirFS(dir), name); err != nil || strconv.Itoa(ownerOf(info)) != nobody.Uid {
			t.Errorf("%s does not belong to nobody (%v)", name, err)
		}
	}
}

// The service's user gains neither root's groups nor, through a link, root's files.
func TestAsOwnerGivesNothingAway(t *testing.T) {
	nobody, err := user.Lookup("nobody")
	if err != nil || os.Geteuid() != 0 {
		t.Skip("needs root, and the user nobody")
	}
	uid, _ := strconv.Atoi(nobody.Uid)
	s, home, emptyDir, file := Service{User: "nobody"}, t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "secret")
	groups, err := os.Getgroups()
	if err := errors.Join(err, syscall.Setgroups([]int{0}), os.Chown(home, uid, -1), os.WriteFile(file, nil, 0o600),
		os.Symlink(emptyDir, filepath.Join(home, "data")), os.Link(file, filepath.Join(home, "lock"))); err != nil {
		t.Fatal(err)
	}
	defer syscall.Setgroups(groups)
	var during []int
	err = s.AsOwner(nil, filepath.Join(home, "data"), func() (err error) {
		during, err = os.Getgroups()
		return err
	})
	if after, _ := os.Getgroups(); err != nil || slices.Contains(during, 0) || !slices.Equal(after, []int{0}) {
		t.Errorf("got %v, with the groups %v and then %v", err, during, after)
	}
	if s.AsOwner(nil, home, func() error { return nil }) == nil {
		t.Error("accepted a hard link to a file of root")
	}
	for _, path := range []string{emptyDir, file} {
		if info, err := os.Stat(path); err != nil || ownerOf(info) != 0 {
			t.Errorf("%s no longer belongs to root (%v)", path, err)
		}
	}
}
