//go:build linux || darwin

package commands

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/testutil/manual"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestFiles(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		node := bed.startServer("host-1")
		source, target := t.TempDir(), t.TempDir()
		expect := func(code int, want, line string) {
			t.Helper()
			r := bed.meshkv(append(strings.Fields(strings.ReplaceAll(line, "DIR", source)), "--addr", node.http)...)
			if r.code != code || !(manual.Step{Output: want}).Matches(r.stdout+r.stderr) {
				t.Errorf("%s: got %+v, want code %d and %q", line, r, code, want)
			}
		}
		write := func(text string, mode os.FileMode) {
			name := filepath.Join(source, "run")
			os.Remove(name)
			if err := errors.Join(os.WriteFile(name, []byte(text), mode), os.Chmod(name, mode)); err != nil { // whatever the umask
				t.Fatal(err)
			}
		}
		expect(codeError, "…no files…", "files push DIR config/site")
		write("one\n", 0o755)
		expect(codeUsage, "…is not KS/NAME…", "files push DIR config/a/b")
		expect(codeUsage, "…wrong order…meshkv files push "+source+" config/site", "files push config/site DIR")
		expect(codeUsage, "…wrong order…meshkv files sync config/site "+source, "files sync DIR config/site")
		write("one\n", 0o600)
		expect(codeOK, "…1 file would change meshkv: warning: …every user…: run", "files push DIR config/site --dry-run")
		write("one\n", 0o755)
		expect(codeUsage, "…last stage…", "files push DIR config/site --stages 1")
		expect(codeUsage, "…requires --stages…", "files push DIR config/site --service web")
		expect(codeUnavailable, "…no host syncs…", "files push DIR config/site --stages 100%")
		expect(codeOK, "added run executable: true @@ line 1 +one dry run: 1 file would change", "files push DIR config/site --dry-run")
		expect(codeNotFound, "…has no push…", "files status config/site")
		expect(codeNotFound, "…has no push; check the directory's name", "files rollback config/site")
		expect(codeUsage, "…put it in quotes…", "files sync config/site DIR --reload nginx -s reload")
		expect(codeUsage, "…put it in quotes…", "files sync config/site DIR --reload pkill -1 nginx")
		expect(codeUsage, "…put it in quotes…", "files sync config/site DIR --reload systemctl --user reload web")
		if r := bed.meshkv("files", "sync", "config/site", target, "--reload", "nginx -s reload", "--onec"); r.code != codeUsage || strings.Contains(r.stderr, "quotes") {
			t.Errorf("a mistyped flag after a quoted command: got %+v, want a usage error that does not suggest quotes", r)
		}
		expect(codeOK, "…", "keyspace create locks --mode strong")
		expect(codeUsage, "…is strong…", "files push DIR locks/site")

		sync := bed.command("files", "sync", "config/site", target, "--addr", node.http).start()
		bed.awaitOutput("host-1\t-\tok\t-\n", "files", "status", "config/site", "-o", "raw", "--addr", node.http)
		expect(codeOK, "added run push …: 1 file, … sent, live on 1 of 1 host", "files push DIR config/site")
		expect(codeNotFound, "…no host is known to have run an earlier push…", "files rollback config/site")
		write("two\n", 0o644)
		expect(codeOK, `{"push":"…","changes":[{"path":"run","change":"changed"}],"stages":[["host-1"]],"sent_chunks":2,"sent_bytes":…,"applied":["host-1"]} stage 1 of 1: host-1`,
			"files push DIR config/site --stages 100% -o json")
		expect(codeOK, "changed run executable: true @@ line 1 -two +one push …", "files rollback config/site --diff")
		if info, err := os.Stat(filepath.Join(target, "run")); err != nil || info.Mode()&0o100 == 0 {
			t.Errorf("the file is not executable again: %v, %v", info, err)
		}
		expect(codeOK, "PUSH TIME NODE FILES SIZE STATE REASON … complete … complete … complete", "files history config/site")
		expect(codeOK, `{"host":"host-1","push":"…","state":"ok"}`, "files status config/site -o json")
		if r := sync.interrupt(); r.code != codeOK {
			t.Errorf("sync: got %+v", r)
		}
		nodetest.Settle(5 * time.Second)
		expect(codeOK, "… host-1 … unreachable …", "files status config/site")
	})
}

func TestPushReportsAHostThatHasJustDied(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		first := bed.startServer("host-1")
		second := bed.newAgent("host-2", first.bind).start()
		bed.must("put", "config/a", "1", "--addr", first.http)
		sync := bed.command("files", "sync", "config/site", t.TempDir(), "--addr", second.http).start()
		defer sync.interrupt()
		bed.awaitOutput("host-2\t-\tok\t-\n", "files", "status", "config/site", "-o", "raw", "--addr", first.http)
		second.kill()
		r := bed.meshkv("files", "push", filepath.Dir(writeFile(t, "one")), "config/site", "--addr", first.http)
		if r.code != codeOK || !strings.Contains(r.stdout, "live on 0 of 1 host") || !strings.Contains(r.stderr, "later if it completes: host-2\n") {
			t.Errorf("got %+v", r)
		}
	})
}

func TestDoctorNotesFailedPushes(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		node := bed.newAgent("host-1").start()
		at := "--addr=" + node.http
		report := func(directory, host, report string, online bool) {
			prefix := "config/~meshkv/files/" + directory + "/hosts/" + host
			bed.must("put", prefix+"/report", report, at)
			if online {
				bed.must("put", prefix+"/online", "1", at)
			}
		}
		good, failed := string(plan.Report{Format: 1, Live: "new"}.Encode()), string(plan.Report{Format: 1, Live: "old", Skipped: "new", Failed: true}.Encode())
		bed.must("put", "config/~meshkv/files/site", "a key that belongs to no directory", at)
		report("site", "web-1", good, true)
		report("site", "web-2", failed, true)
		report("site", "web-3", failed, true)
		report("site", "web-4", failed, false)
		report("site-2", "web-1", failed, true)
		wantResult(t, bed.meshkv("doctor", at), codeOK, "note: push new of config/site has failed on web-2, web-3\n  -> 'meshkv files status config/site'",
			"note: push new of config/site-2 has failed on web-1\n", "the cluster works, with 2 notes")

		report("site", "web-2", good, true)
		report("site", "web-3", good, true)
		report("site-2", "web-1", good, true)
		wantResult(t, bed.meshkv("doctor", at), codeOK, "all is well")
	})
}
