package commands

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestLockWithoutWaiting(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		machines := bed.cluster.Form(nodetest.Shape{Servers: 1, Agents: 1})
		bed.cluster.CreateStrong("jobs", 1)
		m := machines[1]
		lock := func(args ...string) *command { return bed.at(m, append([]string{"lock"}, args...)...) }
		for name, c := range map[string]struct {
			flag    string
			holders int
		}{"exclusive": {"--ttl=15s", 1}, "semaphore": {"--places=2", 2}} {
			for range c.holders {
				holder := lock("jobs/"+name, "--try", c.flag).start()
				holder.stdout.nextLine(t)
				defer holder.interrupt()
			}
			start := time.Now()
			lock("jobs/"+name, "--try", c.flag).run().expect(t, codeConflict, "another client holds it")
			if time.Since(start) > time.Second {
				t.Errorf("%s: --try waited for %v", name, time.Since(start))
			}
		}
		lock("jobs/exclusive", "--try", "--shared").run().expect(t, codeConflict, "another client holds it")
		withVariables := lock("jobs/exclusive", "--timeout", "2s")
		withVariables.env["MESHKV_TRY"], withVariables.env["MESHKV_ONCE_PER"] = "true", "1h"
		withVariables.run().expect(t, codeTimeout, "probably holds it")

		// None of these may start the command, which would fail.
		if _, err := client.NewKeyspace(m.Client(nil), "jobs").Put(t.Context(), "done.once-per", []byte(time.Now().Format(time.RFC3339)), nil); err != nil {
			t.Fatal(err)
		}
		broken := filepath.Join(t.TempDir(), "job.cmd") // Windows requires the extension
		if err := os.WriteFile(broken, []byte("#!/no/python\n"), 0o700); err != nil {
			t.Fatal(err)
		}
		for _, c := range []*command{
			lock("jobs/done", "--once-per", "1h", "--", "false"),
			lock("jobs/done", "--once-per", "1h", "--", broken),
			lock("jobs/exclusive", "--once-per", "1h", "--try", "--", "false"),
		} {
			if r := c.run(); r != (result{}) {
				t.Errorf("got %+v, want a silent success", r)
			}
		}
		time.Sleep(time.Minute)
		if r := lock("jobs/done", "--once-per", "1h", "--", "false").run(); r.code != codeOK || !strings.Contains(r.stderr, "skipped") {
			t.Errorf("a later firing in the same period: got %+v, want a success with a note", r)
		}
		lock("jobs/a", "--once-per", "1h").run().expect(t, codeUsage, "requires a command")
		lock("jobs/a", "--once-per", "0", "--", "false").run().expect(t, codeUsage, "at least 1s")
		lock("jobs/a", "--once-per", "1h", "--shared", "--", "false").run().expect(t, codeUsage, "exclusive")
		bed.cluster.Net.Isolate(machines[0].Name())
		lock("jobs/done", "--once-per", "1h", "--", "false").run().expect(t, codeUnavailable, "")
	})
}

func TestWatchCommandUsage(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		m := bed.cluster.Form(nodetest.Shape{Agents: 1})[0]
		bed.at(m, "watch", "ks", "true").run().expect(t, codeUsage, "after --")
		bed.at(m, "watch", "ks", "--", "no-such-command").run().expect(t, codeUsage, "not found")
		bed.at(m, "watch", "ks", "--until-synced", "--", "true").run().expect(t, codeUsage, "cannot be combined")
		bed.at(m, "watch", "--until-synced", "--", "ks").run().expect(t, codeOK, "synced")
		bed.at(m, "watch", "--until-synced", "ks", "--").run().expect(t, codeOK, "synced")
	})
}
