package commands

import (
	"bytes"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestUndoOfRestoredKeyspaceStopsAtItsRemoval(t *testing.T) {
	inBothModes(t, func(t *testing.T, server, agent shell, _ bool) {
		server.do("put ks/a good")
		early := pause()
		agent.do("put ks/b bad")
		beforeRemoval := pause()
		server.do("keyspace rm ks", "keyspace restore ks")
		restored := pause()

		agent.expect("undo ks --node a1 --since "+early, codeError, `(?s)lacks the changes before 20.*incomplete`)
		agent.expect("keyspace rollback ks --to "+beforeRemoval, codeError, "no undo reaches back beyond that; 'meshkv export ks --at")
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

func TestHistoryReturnsWithRestoredKeyspace(t *testing.T) {
	inBothModes(t, func(t *testing.T, server, agent shell, strong bool) {
		server.do("put ks/a good", "put ks/secret "+pastSecret)
		early := pause()
		agent.do("put ks/a bad", "put ks/b bad")
		beforeRemoval := pause()
		server.do("keyspace rm ks")
		nodetest.Settle(10 * time.Second)
		server.m.Restart()
		agent.m.Restart()
		nodetest.AwaitReady(t, server.m, agent.m)
		if !strong {
			agent.do("put ks/beat 1")
			pause()
			agent.expect("get ks/a --at "+early, codeError, "history starts at")
		}
		server.do("keyspace restore ks --wins missing")
		pause()
		agent.expect("get ks/a --at "+early, codeOK, "^good")
		agent.expect("get ks/a --at "+beforeRemoval, codeOK, "^bad")
		agent.expect("get ks/b --at "+early, codeNotFound, "")
		agent.expect("export ks --at "+early, codeOK, `(?s)"good".*`+pastSecret)
		agent.expect("history ks --since "+early, codeError, `(?s)good.*no undo reaches`)

		server.do("del ks/secret", "erase ks/secret --yes")
		agent.expect("get ks/secret --at "+early, codeError, "erased")
		agent.expect("get ks/a --at "+early, codeOK, "^good")
		checkNotOnDisk(t, pastSecret, server, agent)

		server.do("keyspace set ks --history 0", "keyspace set ks --history 1h")
		nodetest.Settle(5 * time.Second)
		agent.expect("get ks/a --at "+early, codeError, "history starts at")
	})
}

func TestEraseReachesHistoryOfRemovedKeyspace(t *testing.T) {
	for _, erase := range []string{"erase ks/a --yes", "keyspace rm ks --erase --yes"} {
		t.Run(erase, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, server, agent shell, _ bool) {
				server.do("put ks/a "+pastSecret, "put ks/a again-"+pastSecret)
				pause()
				server.do("keyspace rm ks")
				nodetest.Settle(10 * time.Second)
				server.do(erase)
				checkNotOnDisk(t, pastSecret, server, agent)
			})
		})
	}
}

const pastSecret = "correct-horse-battery"

func checkNotOnDisk(t *testing.T, value string, all ...shell) {
	t.Helper()
	for _, s := range all {
		for path, data := range s.m.Disk.Snapshot().Files() {
			if bytes.Contains(data, []byte(value)) {
				t.Errorf("%s at %s has the erased value", path, s.m.Name())
			}
		}
	}
}

func TestUndoKeepsRestoreOfRemovedKeyspace(t *testing.T) {
	inBothModes(t, func(t *testing.T, server, agent shell, strong bool) {
		early := pause()
		server.do("put ks/a good")
		pause()
		server.do("keyspace rm ks")
		pause()
		agent.do("put ks/beat 1")
		between := pause()
		server.do("keyspace restore ks --wins missing")
		nodetest.Settle(10 * time.Second)
		agent.do("put ks/b bad")
		pause()

		advice := regexp.MustCompile(`(?m)^  meshkv (undo .*)`).FindAllStringSubmatch(agent.expect("history ks --since "+early, codeError, "").stderr, -1)
		if len(advice) != 1 {
			t.Errorf("got the advice %q, want only that for the last write", advice)
		}
		for _, command := range advice {
			agent.do(command[1] + " --dry-run")
		}
		code := codeOK
		if strong { // its history starts with the restore
			code = codeError
		}
		agent.expect("undo ks --since "+between, code, `skip +a .*may have been restored`)
		server.values("a=good beat=1")

		restored := pause()
		server.do("import ks " + numberedKeys(t, 2, 1))
		pause()
		agent.expect("undo ks --since "+restored, codeOK, "reverts a restore or an import")
		server.values("a=good beat=1")
	})
}

func TestUndoKeepsUnmarkedRestoreThatWasRepeated(t *testing.T) {
	inBothModes(t, func(t *testing.T, server, agent shell, strong bool) {
		server.do("put ks/a good")
		early := pause()
		server.do("keyspace rm ks")
		if strong {
			server.do("keyspace create ks --mode strong")
		}
		server.do("put ks/a good") // as a restore by version 0.5 writes it
		pause()
		server.do("keyspace restore ks --wins missing")
		nodetest.Settle(10 * time.Second)
		agent.do("put ks/b bad")
		pause()
		agent.expect("undo ks --since "+early, codeError, `skip +a .*may have been restored`)
		server.values("a=good")
	})
}

func TestUndoKeepsLateWrites(t *testing.T) {
	removeWhileCutOff(t, func(t *testing.T, remover, _ shell, heal func()) {
		remover.do("keyspace restore ks")
		heal()
		before := pause()
		remover.do("keyspace restore ks --late-writes")
		pause()
		remover.expect("undo ks --since "+before, codeOK, `skip +new .*may have been restored`)
		remover.expect("get ks/new", codeOK, "^late")
	})
}
