package commands

import (
	"strings"
	"testing"
)

func TestHistoryOfRestoredKeyspaceStartsAfterItsRemoval(t *testing.T) {
	inBothModes(t, func(t *testing.T, server, agent shell, _ bool) {
		server.do("put ks/a good")
		early := pause()
		agent.do("put ks/b bad")
		beforeRemoval := pause()
		server.do("keyspace rm ks", "keyspace restore ks")
		restored := pause()

		agent.expect("undo ks --node a1 --since "+early, codeError, `(?s)lacks the changes before 20.*incomplete`)
		agent.expect("history ks --since "+early, codeError, "changes may be missing")
		agent.expect("keyspace rollback ks --to "+beforeRemoval, codeError, "history starts at")
		agent.expect("get ks/a --at "+beforeRemoval, codeError, "history starts at")
		agent.expect("export ks --at "+beforeRemoval, codeError, "history starts at")
		agent.expect("keyspace info ks", codeOK, `undo +\d+s back, to 20`)
		server.values("a=good b=bad")
		pause()
		if out := server.bed.at(server.m, "doctor").run().stdout; !strings.Contains(out, "s back in keyspace ks") {
			t.Errorf("doctor does not report the limited reach:\n%s", out)
		}

		agent.do("del ks/a")
		pause()
		agent.do("undo ks --since " + restored)
		server.values("a=good b=bad")

		// A period that includes the restore must not delete the restored keys.
		agent.do("put ks/a worse")
		pause()
		agent.expect("undo ks --since "+early, codeError, `(?s)skip +b .*may have been restored.*incomplete`)
		server.values("a=good b=bad")
	})
}
