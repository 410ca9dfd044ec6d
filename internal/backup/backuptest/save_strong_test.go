package backuptest

import (
	"math"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A backup of a strong keyspace keeps expiry times, metadata, long keys, and the keys that outlive
// their session. That holds for a restore into a new keyspace, and for a merge.
func TestStrongKeysSurviveABackup(t *testing.T) {
	file := filepath.Join(t.TempDir(), "backup")
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		ctx, server := t.Context(), c.Form(nodetest.Shape{Servers: 1})[0]
		c.CreateStrong("ks", 1)
		call := func(keyspace string, c client.StrongCall) client.StrongReply {
			t.Helper()
			r, err := server.Node.StrongCall(ctx, keyspace, &c)
			if err != nil {
				t.Fatal(err)
			}
			return r
		}
		run := func(keyspace string, steps ...program.Step) []program.Entry {
			t.Helper()
			return call(keyspace, client.StrongCall{Kind: client.CallProgram, Program: &program.Program{Steps: steps}}).Outcome.Results[0].Entries
		}
		grant := func(release bool) uint64 {
			return uint64(call("ks", client.StrongCall{Kind: client.CallGrant, TTL: 3_600_000, Spec: client.SessionSpec{Release: release}}).Session)
		}
		long, expires := strings.Repeat("z", client.MaxStrongKey), time.Now().Add(1000*time.Hour).UnixMilli()
		run("ks",
			program.Step{Op: program.OpAcquire, Key: "deleted with its session", Session: grant(false)},
			program.Step{Op: program.OpSet, Key: "expired", Expiry: program.Expiry{Kind: program.After, Millis: 5000}},
			program.Step{Op: program.OpSet, Key: "expiring", Expiry: program.Expiry{Kind: program.At, Millis: expires}},
			program.Step{Op: program.OpSet, Key: "flagged", Flags: math.MaxUint64},
			program.Step{Op: program.OpAcquire, Key: "released", Session: grant(true)},
			program.Step{Op: program.OpSet, Key: long})
		want := []program.Entry{{Key: "expiring", Expires: expires}, {Key: "flagged", Flags: math.MaxUint64}, {Key: "released", LockIndex: 1}, {Key: long}}

		conn := &bulk.Conn{Caller: server.Client(nil)}
		if r, err := backup.Save(ctx, conn, backup.Output{Path: file}, backup.SaveOptions{}); err != nil || r.Keyspaces[0].Bound != 1 {
			t.Fatalf("backup: %+v, %v", r, err)
		}
		time.Sleep(6 * time.Second)
		restore := func(what string, wantEqual int) {
			t.Helper()
			job, err := backup.OpenRestore(bulk.Input{Path: file}, backup.RestoreOptions{Keyspaces: []string{"ks"}, As: "copy", Wins: backup.WinsBackup})
			if err != nil {
				t.Fatal(err)
			}
			defer job.Close()
			r, err := job.Run(ctx, conn)
			if err != nil || r.Keyspaces[0].Equal != wantEqual {
				t.Fatalf("%s: %+v, %v", what, r, err)
			}
			got := run("copy", program.Step{Op: program.OpGet, End: "\x00", NoValues: true})
			for i := range got {
				got[i].Create, got[i].Mod = 0, 0
			}
			if !reflect.DeepEqual(got, want) {
				t.Errorf("%s: got %+.30v, want %+.30v", what, got, want)
			}
		}
		restore("new keyspace", 0)
		restore("unchanged keyspace", len(want))
		run("copy", program.Step{Op: program.OpSet, Key: "expiring"}, program.Step{Op: program.OpSet, Key: "flagged"}, program.Step{Op: program.OpDelete, Key: "released"})
		restore("changed keyspace", 1)
	})
}
