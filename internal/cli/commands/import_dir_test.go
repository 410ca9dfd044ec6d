package commands

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// importDir creates a directory from pairs of a path and the file's contents.
func importDir(t *testing.T, pairs ...string) string {
	t.Helper()
	dir, files := t.TempDir(), fstest.MapFS{}
	for i := 0; i < len(pairs); i += 2 {
		files[pairs[i]] = &fstest.MapFile{Data: []byte(pairs[i+1])}
	}
	if err := os.CopyFS(dir, files); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestImportDirectoryAndPrune(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		m := bed.cluster.Form(nodetest.Shape{Servers: 1})[0]
		bed.cluster.CreateStrong("strong", 1)
		for _, ks := range []string{"eventual", "strong"} {
			run := func(args ...string) result { return bed.at(m, append([]string{"import"}, args...)...).run() }
			for _, key := range []string{"/app/old", "/app2/kept", "/a"} {
				bed.mustOn(m, "put", ks+key, "1")
			}
			dir := importDir(t, "a/b", "\xff\x00\n", "a.txt", "", ".env", "A=1", ".git/HEAD", "ref")
			withVariable := bed.at(m, "import", ks+"/app/", dir)
			withVariable.env["MESHKV_PRUNE"] = "true"
			withVariable.run().expect(t, codeOK, "3 put, 0 deleted, 0 equal")
			if got := bed.mustOn(m, "get", ks+"/app/a/b", "-o", "raw"); got != "\xff\x00\n" {
				t.Errorf("%s: got %q", ks, got)
			}
			run(ks+"/app/", dir, "--prune", "--dry-run").expect(t, codeOK, `would delete "app/old"`)
			run(ks+"/app/", dir, "--prune").expect(t, codeOK, "0 put, 1 deleted, 3 equal")

			escaping := importDir(t, "a", "1")
			if err := os.Symlink(filepath.Join(dir, ".env"), filepath.Join(escaping, "link")); err != nil {
				t.Fatal(err)
			}
			run(ks+"/app/", escaping, "--prune").expect(t, codeError, `file "link"`)
			run(ks+"/app/", importDir(t, ".git/HEAD", "ref"), "--prune").expect(t, codeError, "contains no keys")
			run(ks+"/app/", importDir(t, "big", strings.Repeat("x", 2<<20)), "--prune").expect(t, codeError, `file "big"`)
			run(ks+"/app", dir, "--prune").expect(t, codeUsage, "matched literally")
			run(ks+"/app/", dir, "--format", "env").expect(t, codeUsage, "is a directory")

			run(ks+"/app/", writeFile(t, "B=2\nA=\n"), "--prune").expect(t, codeOK, "2 put, 3 deleted, 0 equal")
			run(ks+"/copy/", writeFile(t, bed.mustOn(m, "export", ks))).expect(t, codeOK, "4 put")
			if got, want := bed.mustOn(m, "ls", ks+"/copy/", "-o", "raw"), "copy/a\ncopy/app/A\ncopy/app/B\ncopy/app2/kept\n"; got != want {
				t.Errorf("%s: got %q, want %q", ks, got, want)
			}
		}

		// The keys that are pruned make room for the new ones.
		bed.mustOn(m, "keyspace", "set", "eventual", "--max-keys", "8")
		bed.at(m, "import", "eventual/app/", importDir(t, "C", "3")).run().expect(t, codeError, "nothing was changed")
		bed.at(m, "import", "eventual/app/", importDir(t, "C", "3"), "--prune").run().expect(t, codeOK, "1 put, 2 deleted")
	})
}

func TestImportWithPermissionsUnderPrefix(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		m := bed.cluster.Form(nodetest.Shape{Servers: 1, Secured: true})[0]
		as := func(token string, args ...string) *command {
			return bed.at(m, args...).withEnv(map[string]string{accessTokenEnv: strings.TrimSpace(token)})
		}
		bed.cluster.CreateStrong("strong", 1)
		for _, ks := range []string{"eventual", "strong"} {
			as(m.AdminToken(), "put", ks+"/app/old", "1").must()
			token := as(m.AdminToken(), "token", ks, "--read", ks+"/app/", "--write", ks+"/app/", "-o", "raw").must()
			as(token, "import", ks+"/app/", importDir(t, "new", "1"), "--prune").run().expect(t, codeOK, "1 put, 1 deleted")
		}
	})
}
