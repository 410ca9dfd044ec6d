//go:build integration && linux

package meshkv_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// resumeSetup turns a directory with the scripts of .ci into a repository with two parts. Each part runs the script
// in bin that has its name, if there is one.
const resumeSetup = `
: >.ci/tools
mkdir bin
echo /bin/ >.gitignore
printf 'a b:\n\techo $@ >>bin/made; [ ! -e bin/$@ ] || sh bin/$@\n' >Makefile
git init -q
git config user.name test
git config user.email test@example.com
git add .
git commit -qm first`

func TestAllResumes(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(filepath.Join(dir, ".ci"), os.DirFS(".ci")); err != nil {
		t.Fatal(err)
	}
	shell := func(script string) ([]byte, error) {
		cmd := exec.CommandContext(t.Context(), "bash", "-ec", script)
		cmd.Dir = dir
		cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir}
		return cmd.CombinedOutput()
	}
	for _, step := range []struct {
		name, before, made string
		passes             bool
	}{
		{"a part fails", resumeSetup + "; echo false >bin/a", "a b", false},
		{"a part skips a test", "echo echo SKIPPED >bin/a", "a", false},
		{"another run accepted the skip", "MESH_ACCEPT_SKIPS=. .ci/all a", "a", false},
		{"the rest passes", "rm bin/a", "a", true},
		{"nothing is left", ":", "", true},
		{"uncommitted change", "touch new", "a b", true},
		{"the tree changes during a part", "git add new; git commit -qm second; echo touch edited >bin/b", "a b", true},
		{"that part was not recorded", "rm edited bin/b", "b", true},
	} {
		if out, err := shell(step.before + "; : >bin/made"); err != nil {
			t.Fatalf("%s: %v\n%s", step.name, err, out)
		}
		out, err := shell(".ci/all a b")
		passed := err == nil
		log, err := os.ReadFile(filepath.Join(dir, "bin", "made"))
		if err != nil {
			t.Fatal(err)
		}
		if made := strings.Join(strings.Fields(string(log)), " "); made != step.made || passed != step.passes {
			t.Fatalf("%s: made %q and passed: %v, want %q and %v\n%s", step.name, made, passed, step.made, step.passes, out)
		}
	}
}
