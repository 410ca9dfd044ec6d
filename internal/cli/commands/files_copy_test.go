//go:build linux || darwin

package commands

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A filesBed is one agent, and a directory that $TOP stands for in a command.
type filesBed struct {
	*testbed
	test    *testing.T
	top, at string
}

func runFilesBed(t *testing.T, test func(t *testing.T, b filesBed)) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		test(t, filesBed{bed, t, t.TempDir(), "--addr=" + bed.newAgent("host-1").start().http})
	})
}

func (b filesBed) args(line string) []string {
	return append(strings.Fields(strings.ReplaceAll(line, "$TOP", b.top)), b.at)
}

func (b filesBed) expect(line string, code int, parts ...string) string {
	b.test.Helper()
	r := b.meshkv(b.args(line)...)
	wantResult(b.test, r, code, parts...)
	return r.stdout + r.stderr
}

func (b filesBed) write(name, text string, mode os.FileMode) {
	name = filepath.Join(b.top, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), mode), os.Chmod(name, mode)); err != nil {
		b.test.Fatal(err)
	}
}

const (
	pushSite = "files push $TOP/src deploy/site"
	syncSite = "files sync deploy/site $TOP/host/live --copy --copy-state $TOP/host/state"
)

func TestFilesInScripts(t *testing.T) {
	runFilesBed(t, func(t *testing.T, b filesBed) {
		b.write("src/a", "1", 0o644)
		b.expect(pushSite+" --min-hosts 1", codeUnavailable, "nothing was published")
		b.expect(pushSite+" --exclude [", codeUsage, "not a valid pattern")
		b.expect(syncSite+" --once", codeNotFound, "no complete push")
		b.expect(pushSite+" --if-changed", codeOK, "added", "0 of 0 hosts")
		b.expect(syncSite+" --once", codeOK, "applied a push")
		b.expect("files sync deploy/site $TOP/second --once", codeOK)
		b.expect("files status deploy/site", codeOK, "host-1+second", "ok", "--once")
		b.write("src/.env", "x", 0o644)
		b.expect(pushSite+" --if-changed --exclude .env", codeOK, "nothing pushed")
		if rows := b.expect("files history deploy/site -o raw", codeOK); strings.Count(rows, "\n") != 1 {
			t.Errorf("got the pushes %s", rows)
		}

		b.write("host/live/.env/own", "", 0o644)
		b.expect(pushSite, codeOK)
		b.expect(syncSite+" --once", codeError, ".env is a directory")
		other := b.command(b.args("files sync deploy/site $TOP/third")...).start()
		nodetest.Settle(time.Second)
		b.expect("files status deploy/site", codeOK, "host-1+third", ".env is a directory")
		other.interrupt()
		defer b.command(b.args(syncSite)...).start().interrupt()
		nodetest.Settle(time.Second)
		b.expect(pushSite+" --if-changed", codeError, "failed on host-1")
		b.at = "--addr=127.0.0.1:1"
		b.expect("files sync deploy/site $TOP/other --once --timeout 5s", codeUnavailable, "the node is down")
	})
}

func TestFilesDiffHidesPrivateFiles(t *testing.T) {
	runFilesBed(t, func(t *testing.T, b filesBed) {
		b.write("src/opened", "hunter2", 0o600)
		b.expect(pushSite, codeOK)
		b.write("src/opened", "public", 0o644)
		b.write("src/new", "hunter2", 0o640)
		b.write("src/pem", "-----BEGIN PRIVATE KEY-----\nhunter2", 0o644)
		for flags, want := range map[string]int{"": 0, "--show-private": 3, "-o json": 3} {
			if out := b.expect(pushSite+" --dry-run "+flags, codeOK); strings.Count(out, "hunter2") != want {
				t.Errorf("with %q: %s", flags, out)
			}
		}
	})
}

func TestFilesErase(t *testing.T) {
	runFilesBed(t, func(t *testing.T, b filesBed) {
		defer b.command(b.args(syncSite)...).start().interrupt()
		defer b.command(b.args("files sync deploy/site $TOP/host/links --host links")...).start().interrupt()
		nodetest.Settle(10 * time.Second)
		for i := range 4 {
			b.write("src/a", fmt.Sprint(i), 0o644)
			b.write("src/.env", fmt.Sprint("hunter", i), 0o600)
			b.expect(pushSite, codeOK, "2 of 2 hosts")
			b.write("host/live/.env", "hunter, edited", 0o600)
			nodetest.Settle(time.Second)
		}
		before := time.Now().UTC().Format(time.RFC3339Nano)
		readable := func() (n int) {
			for i := range 4 {
				key := "deploy/~meshkv/files/site/chunks/" + string(plan.Sum(fmt.Append(nil, "hunter", i)))
				n += strings.Count(b.meshkv("get", key, "--at", before, b.at).stdout, "hunter")
			}
			return n
		}
		nodetest.Settle(time.Second)
		b.expect("files prune deploy/site --keep 2", codeOK, "deleted 2 of the pushes")
		if n := readable(); n != 4 {
			t.Fatalf("the history has %d versions", n)
		}
		b.expect("files erase deploy/site .evn", codeNotFound, "has that path")
		b.expect("files erase deploy/site .env", codeOK, "from 2 of the pushes")
		b.expect("files rollback deploy/site --diff", codeOK, "+2", "1 file,")
		if n := readable(); n != 0 {
			t.Errorf("the history still has %d versions", n)
		}
		b.expect("keyspace set deploy --history 0", codeOK)
		b.expect(pushSite, codeOK)
		b.expect("files erase deploy/site .env", codeOK, "removing .env")
		err := filepath.WalkDir(b.top+"/host", func(name string, _ fs.DirEntry, err error) error {
			if data, _ := os.ReadFile(name); bytes.Contains(data, []byte("hunter")) {
				t.Errorf("%s has %s", name, data)
			}
			return err
		})
		if err != nil {
			t.Error(err)
		}
	})
}

func (b filesBed) wantFile(name, want string) {
	b.test.Helper()
	if got, err := os.ReadFile(filepath.Join(b.top, name)); string(got) != want {
		b.test.Errorf("%s has %q, want %q: %v", name, got, want, err)
	}
}

func TestFilesExclusionReachesAHostThatMissedIt(t *testing.T) {
	runFilesBed(t, func(t *testing.T, b filesBed) {
		const pushRest = "files push $TOP/rest deploy/site"
		b.write("rest/a", "1", 0o644)
		b.write("host/live/adopted.conf", "original", 0o644)
		b.expect(pushRest, codeOK)
		b.expect(syncSite+" --once", codeOK)
		for _, name := range []string{"a", "adopted.conf", "d/z.conf", "again.conf"} {
			b.write("src/"+name, "1", 0o644)
		}
		b.expect(pushSite, codeOK)
		b.expect(syncSite+" --once", codeOK)
		b.expect(pushSite+" --exclude *.conf", codeOK)
		b.write("other/again.conf", "2", 0o644)
		b.expect("files push $TOP/other deploy/site", codeOK)
		b.expect(pushRest, codeOK, "removed again.conf")
		b.expect(syncSite+" --once", codeOK)
		b.wantFile("host/live/d/z.conf", "1")
		b.wantFile("host/live/adopted.conf", "1")
		b.wantFile("host/live/again.conf", "")
	})
}

func TestFilesRollbackAcrossAnExclusion(t *testing.T) {
	runFilesBed(t, func(t *testing.T, b filesBed) {
		b.write("host/live/local", "pushed", 0o644)
		defer b.command(b.args(syncSite)...).start().interrupt()
		nodetest.Settle(10 * time.Second)
		b.write("src/a", "1", 0o644)
		b.write("src/local", "pushed", 0o644)
		b.expect(pushSite, codeOK)
		b.expect(pushSite+" --exclude local", codeOK)
		b.write("host/live/local", "edited", 0o644)
		b.expect("files rollback deploy/site", codeOK, "warning: these files were excluded")
		b.wantFile("host/live/local", "pushed")
		if out := b.expect("files rollback deploy/site", codeOK); strings.Contains(out, "removed") {
			t.Errorf("the second rollback prints %s", out)
		}
		b.wantFile("host/live/local", "edited")
	})
}

func TestFilesHistoryShowsRejections(t *testing.T) {
	runFilesBed(t, func(t *testing.T, b filesBed) {
		b.write("src/a", "1", 0o644)
		b.write("host/live/a/own", "", 0o644)
		b.expect(pushSite, codeOK)
		b.expect(syncSite+" --once", codeError)
		b.expect("files history deploy/site", codeOK, "failed on host-1: a is a directory")
		b.expect("files history deploy/site -o json", codeOK, `"state":"complete","failure":"failed on`)
	})
}

func TestFilesRepeatedErasurePublishesNothing(t *testing.T) {
	runFilesBed(t, func(t *testing.T, b filesBed) {
		defer b.command(b.args(syncSite)...).start().interrupt()
		nodetest.Settle(10 * time.Second)
		b.write("src/a", "1", 0o644)
		b.write("src/.env", "secret", 0o600)
		b.expect(pushSite, codeOK)
		erase := func() string {
			nodetest.Settle(time.Second)
			b.expect("files erase deploy/site .env", codeOK)
			return b.expect("files history deploy/site", codeOK)
		}
		if first, second := erase(), erase(); first != second {
			t.Errorf("the history was\n%sand is\n%s", first, second)
		}
	})
}
