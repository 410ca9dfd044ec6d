package agent

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/cli/packaged"
)

func TestCheckReadable(t *testing.T) {
	const nobody, consulUser = 65534, 1501
	dir := t.TempDir()
	create := func(name string, owner int, mode os.FileMode) string {
		path := filepath.Join(dir, name)
		var err error
		if mode.IsDir() {
			err = os.Mkdir(path, 0)
		} else {
			err = os.WriteFile(path, nil, 0)
		}
		if err = errors.Join(err, os.Chmod(path, mode), os.Chown(path, owner, owner)); err != nil {
			t.Skipf("the test needs root: %v", err)
		}
		return path
	}
	if err := errors.Join(os.Chmod(dir, 0o755), os.Chmod(filepath.Dir(dir), 0o755)); err != nil {
		t.Fatal(err)
	}
	data := create("data", nobody, os.ModeDir|0o700)
	open, closed := create("open", consulUser, os.ModeDir|0o755), create("closed", consulUser, os.ModeDir|0o750)
	public, private := create("open/db.json", consulUser, 0o644), create("open/web.json", consulUser, 0o640)
	hidden, link := create("closed/web.json", consulUser, 0o644), filepath.Join(dir, "link.json")
	create("open/key.pem", consulUser, 0o600) // not a service file
	if err := os.Symlink(hidden, link); err != nil {
		t.Fatal(err)
	}
	if errs, _ := CheckReadable([]string{dir}, data, nil); len(errs) > 0 {
		t.Skipf("other users cannot reach the temporary directory: %v", errs)
	}
	files := func(paths ...string) []string { return (&Settings{ServiceFiles: paths}).InputFiles("") }

	for _, tt := range []struct {
		name    string
		paths   []string
		dataDir string
		unit    packaged.Unit
		want    string // the end of the only error
	}{
		{"readable or missing", files(public, dir+"/missing"), data, nil, ""},
		{"file in a directory", files(open), data, nil, ":rX " + private},
		{"directory", files(closed), data, nil, ":rX " + closed},
		{"parent directory", files(hidden), data, nil, ":x " + closed},
		{"link", files(link), data, nil, ":x " + closed},
		{"configuration", new(Settings).InputFiles(private), data, nil, ":rX " + private},
		{"CA", (&Settings{Authority: private}).InputFiles(""), data, nil, ":rX " + private},
		{"agent stays root", files(private), dir, nil, ""},
		{"unit", files(private), "", packaged.Unit{"User": "nobody"}, "runs as nobody, the user of meshkv.service; run: setfacl -m u:nobody:rX " + private},
		{"unit with a group", files(open, closed), data, packaged.Unit{"User": "nobody", "SupplementaryGroups": "1501"}, ""},
	} {
		errs, _ := CheckReadable(tt.paths, tt.dataDir, tt.unit)
		if tt.want == "" && len(errs) > 0 || tt.want != "" && (len(errs) != 1 || !strings.HasSuffix(errs[0].Error(), tt.want)) {
			t.Errorf("%s: got %v, want %q", tt.name, errs, tt.want)
		}
	}
	const search, override = "cap_dac_read_search", "cap_dac_override"
	for _, tt := range []struct {
		unit  packaged.Unit
		fatal bool
	}{
		{nil, false},
		{packaged.Unit{"User": "root"}, false},
		{packaged.Unit{"User": "nobody", "CapabilityBoundingSet": search}, true},
		{packaged.Unit{"User": "nobody", "CapabilityBoundingSet": search, "AmbientCapabilities": search}, false},
		{packaged.Unit{"User": "nobody", "CapabilityBoundingSet": override, "AmbientCapabilities": override}, false},
	} {
		if errs, fatal := CheckReadable(files(private), data, tt.unit); len(errs) != 1 || fatal != tt.fatal {
			t.Errorf("unit %v: got %v and fatal %v, want one error and %v", tt.unit, errs, fatal, tt.fatal)
		}
	}
	if _, err := os.ReadFile(private); err != nil {
		t.Errorf("the process has lost its privileges: %v", err)
	}
}
