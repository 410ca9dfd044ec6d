package commands

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/managed"
	strongprogram "github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// saveState takes a backup and an export of the keyspace "ks". It returns a function that fills
// in the words BACKUP, EXPORT and TIME of a command line.
func saveState(t *testing.T, s shell) func(string) string {
	backup := filepath.Join(t.TempDir(), "backup")
	s.do("backup " + backup)
	export := writeFile(t, s.bed.at(s.m, "export", "ks").must())
	return strings.NewReplacer("BACKUP", backup, "EXPORT", export, "TIME", pause()).Replace
}

// No repair overwrites or frees a lock, and each lists the keys that it skips.
func TestRepairsKeepLocks(t *testing.T) {
	const (
		locks     = "consul=second fresh=second %sheld=second plain=good semaphore=second"
		skipsHeld = `skip.*consul.*a lock(?s:.*)skip.*held.*a lock(?s:.*)skip.*semaphore.*a lock`
	)
	with, without := strings.Replace(locks, "%s", "gone=first ", 1), strings.Replace(locks, "%s", "", 1)
	for line, want := range map[string]struct{ output, values string }{
		"undo ks --since TIME":                     {`skip +gone .*--nx-keys`, without},
		"undo ks --since TIME --nx-keys":           {skipsHeld, with},
		"keyspace rollback ks --to TIME":           {`skip +gone .*--nx-keys`, without},
		"keyspace rollback ks --to TIME --nx-keys": {skipsHeld, with},
		"restore BACKUP --wins backup":             {skipsHeld, with},
		"restore BACKUP --wins backup --exact":     {`skipped "fresh": a lock`, with},
		"import ks EXPORT":                         {skipsHeld, with},
	} {
		t.Run(line, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				s := shell{bed, bed.cluster.Form(nodetest.Shape{Servers: 1})[0]}
				bed.cluster.CreateStrong("ks", 1)
				c := s.m.Client(nil)
				run := func(steps ...strongprogram.Step) {
					if _, err := c.StrongCall(t.Context(), "ks", &client.StrongCall{Kind: client.CallProgram, Program: &strongprogram.Program{Steps: steps}}); err != nil {
						t.Fatal(err)
					}
				}
				semaphore := strongprogram.Step{Op: strongprogram.OpSet, Key: "semaphore", Value: []byte("first"), Flags: 0xe0f69a2baa414de0}
				run(semaphore)
				for _, line := range []string{"SET plain good", "SET consul first", "SET held first NX EX 600", "SET gone first NX EX 600"} {
					redisCommand(t, c, "ks", line)
				}
				fill := saveState(t, s)

				session, err := c.StrongCall(t.Context(), "ks", &client.StrongCall{Kind: client.CallGrant, TTL: time.Hour.Milliseconds(), Spec: client.SessionSpec{Release: true}})
				if err != nil {
					t.Fatal(err)
				}
				semaphore.Value = []byte("second")
				run(semaphore, strongprogram.Step{Op: strongprogram.OpAcquire, Key: "consul", Value: []byte("second"), Session: uint64(session.Session)})
				for _, line := range []string{"SET plain bad", "DEL held gone", "SET held second NX EX 600", "SET fresh second NX EX 600"} {
					redisCommand(t, c, "ks", line)
				}
				for range 2 {
					s.expect(fill(line), codeOK, want.output)
					s.values(want.values)
				}
			})
		})
	}
}

// A renewal with SET clears the mark of a lock, but the backup shows that the key is one.
func TestRestoreKeepsRenewedLock(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := shell{bed, bed.cluster.Form(nodetest.Shape{Servers: 1})[0]}
		bed.cluster.CreateStrong("ks", 1)
		c := s.m.Client(nil)
		redisCommand(t, c, "ks", "SET held first NX EX 600")
		fill := saveState(t, s)
		for _, line := range []string{"DEL held", "SET held second NX EX 600", "SET held second XX EX 600"} {
			redisCommand(t, c, "ks", line)
		}
		s.expect(fill("restore BACKUP --wins backup"), codeOK, `skipped "held": a lock`)
		s.values("held=second")
	})
}

// No repair removes a push, because the hosts that run it would keep it. Each restores a missing one.
func TestRepairsKeepPushes(t *testing.T) {
	const dir = managed.FilesPrefix + "site/"
	for _, line := range []string{"undo ks --since TIME", "keyspace rollback ks --to TIME", "keyspace rollback ks EXPORT", "restore BACKUP --wins backup --exact", "import ks EXPORT --prune"} {
		t.Run(line, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				s := shell{bed, bed.cluster.Form(nodetest.Shape{Agents: 1})[0]}
				put := func(key, value string) { s.do("put ks/" + key + " " + value) }
				for _, key := range []string{"plain", dir + "chunks/1", dir + "hosts/web/report", dir + "pushes/1"} {
					put(key, "first")
				}
				fill := saveState(t, s)
				for _, key := range []string{"plain", dir + "chunks/2", dir + "hosts/web/report", dir + "pushes/2"} {
					put(key, "second")
				}
				s.do("del ks/"+dir+"chunks/1", "del ks/"+dir+"pushes/1")
				if line == "keyspace rollback ks EXPORT" {
					s.do("keyspace freeze ks")
				}
				for range 2 {
					s.expect(fill(line), codeOK, `skip.*report.*meshkv files rollback`)
					s.values(strings.ReplaceAll("plain=first @chunks/1=first @chunks/2=second @hosts/web/report=second @pushes/1=first @pushes/2=second", "@", dir))
				}
			})
		})
	}
}

// A node that has restarted knows little of a member that is down, but that member may have writes.
func TestRepairsNameMemberThatIsDownSinceRestart(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Servers: 1, Agents: 1})
		server, agent := shell{bed, all[0]}, shell{bed, all[1]}
		bed.cluster.CreateStrong("consul", 1)
		since := pause()
		server.do("put ks/a 1", "keyspace set config --consul-prefix app/")
		nodetest.Settle(10 * time.Second)
		server.m.Stop()
		agent.do("put ks/late 1", "put config/late 1")
		agent.m.Stop()
		server.m.Start()
		nodetest.Settle(time.Second) // the agent is still suspect
		server.expect("undo ks --dry-run --since "+since, codeOK, "unreachable: a1")
		server.do("keyspace rm ks")
		server.expect("keyspace restore ks", codeOK, "a1 may have writes")
		server.expect("keyspace set config --consul-prefix none", codeUnavailable, "a1")
	})
}

// An earlier value may violate the present schema. The error names the remedy.
func TestUndoOfValueThatPredatesSchema(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := shell{bed, bed.cluster.Form(nodetest.Shape{Agents: 1})[0]}
		s.do("put ks/legacy text", "keyspace set ks --schema "+writeFile(t, `{"type":"object"}`))
		undo := "undo ks --since " + pause()
		s.do("del ks/legacy")
		s.expect(undo, codeUsage, "meshkv keyspace freeze ks")
		s.do("keyspace freeze ks", undo, "keyspace thaw ks")
		s.values("legacy=text")
	})
}

func TestRepairsReportSkippedKeysAlike(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := shell{bed, bed.cluster.Form(nodetest.Shape{Servers: 1})[0]}
		bed.cluster.CreateStrong("ks", 1)
		s.do("put ks/job.once-per 1")
		since, saved := pause(), t.TempDir()+"/backup"
		s.do("backup " + saved)
		export := writeFile(t, s.expect("export ks", codeOK, "").stdout)
		s.do("put ks/job.once-per 2")
		const want = `"skipped_keys":\[\{"keyspace":"ks","key":"job.once-per","reason":"the last start`
		for _, command := range []string{
			"undo ks --since " + since, "keyspace rollback ks --to " + since, "import ks " + export, "restore " + saved + " --wins backup",
		} {
			s.expect(command+" -o json", codeOK, want)
		}
		s.do("keyspace rm ks", "keyspace create ks --mode strong", "put ks/job.once-per 3")
		s.expect("keyspace restore ks --wins backup -o json", codeOK, want)
	})
}

// A key that SET NX has written and a plain SET has renewed is protected only while it has that value.
func TestUndoRepairsDataThatWasRenewed(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := shell{bed, bed.cluster.Form(nodetest.Shape{Servers: 1})[0]}
		bed.cluster.CreateStrong("ks", 1)
		c := s.m.Client(nil)
		redisCommand(t, c, "ks", "SET cache good NX EX 600")
		redisCommand(t, c, "ks", "SET cache good EX 600")
		since := pause()
		redisCommand(t, c, "ks", "SET cache bad EX 600")
		s.do("undo ks --since " + since)
		s.values("cache=good")
	})
}
