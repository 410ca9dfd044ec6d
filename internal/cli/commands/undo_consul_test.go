package commands

import (
	"regexp"
	"strings"
	"testing"
)

// An undo or a rollback restores the flags of the keys that it selects, and no others.
func TestUndoFollowsConsulPrefix(t *testing.T) {
	for _, command := range []string{
		"undo consul/app/db/ --since", "undo config/db/ --since",
		"keyspace rollback consul --prefix app/db/ --to", "keyspace rollback config --prefix db/ --to",
	} {
		t.Run(command, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				b := newConsulBed(t, bed, "host-1")
				b.write("app/db/a=1:1 app/db/b=1:2 app/db/c=1:3 app/db/d=1:0 app/web=1:4")
				b.move(true)
				since := b.now()
				b.write("app/db/a app/db/b=2:5 app/db/c=1:6 app/db/d=1:7 app/db/e=1:8 app/web=2:9")
				b.run(command+" "+since).expect(t, codeOK, "4 put, 1 deleted", "meshkv: to undo")
				b.want("app/db/a=1:1 app/db/b=1:2 app/db/c=1:3 app/db/d=1:0 app/web=2:9")
				b.run(command+" "+since).expect(t, codeOK, "0 put, 0 deleted")

				since = b.now()
				b.write("app/db/c=1:6")
				b.run(command + " " + since)
				b.want("app/db/a=1:1 app/db/b=1:2 app/db/c=1:3 app/db/d=1:0 app/web=2:9")
			})
		})
	}
}

func TestUndoAcrossMoveOfConsulPrefix(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		followAdvice := func(r result) {
			t.Helper()
			advice := regexp.MustCompile(`run: meshkv (export .*) > FILE && meshkv (import .*)`).FindStringSubmatch(r.stderr)
			if advice == nil {
				t.Fatalf("no advice in %s", r.stderr)
			}
			b.run(strings.Replace(advice[2], "FILE", writeFile(t, b.run(advice[1]).stdout), 1))
		}
		b.write("app/a=1:1 app/b=1:2 app/stale=1:3")
		since := b.now()
		b.write("app/a")
		b.move(true)
		b.now()
		b.write("app/b=2:4")
		b.run("undo config --since "+since).expect(t, codeOK, "a move of the Consul prefix")
		b.want("app/b=1:2 app/stale=1:3")
		followAdvice(b.run("undo consul/app/ --since " + since))
		b.want("app/a=1:1 app/b=1:2 app/stale=1:3")

		since = b.now()
		b.write("app/a")
		b.move(false)
		followAdvice(b.run("undo consul/app/ --since " + since))
		b.want("app/a=1:1 app/b=1:2 app/stale=1:3")

		// This move replaces the frozen copy.
		b.write("app/b=3:5 app/new=3:6 app/stale")
		since = b.now()
		b.move(true)
		for _, command := range []string{"undo config --since ", "keyspace rollback config --to ", "undo consul --since ", "undo config/b --since "} {
			b.run(command + since)
			b.want("app/a=1:1 app/b=3:5 app/new=3:6")
		}
	})
}
