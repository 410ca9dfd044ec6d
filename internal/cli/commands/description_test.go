package commands

import (
	"path/filepath"
	"reflect"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// describeAll returns the descriptions of the keyspaces at m, and their pools without tokens.
func describeAll(t *testing.T, m *nodetest.Machine) (all map[string]describe.Description, pools []describe.Pool) {
	t.Helper()
	conn := &bulk.Conn{Caller: m.Client(nil)}
	infos, err := conn.Keyspaces(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	all = make(map[string]describe.Description)
	for _, info := range infos {
		all[info.Name], err = describe.Read(t.Context(), conn, &info)
		if err == nil && info.Mode == client.StrongMode {
			_, err = describe.Pools(t.Context(), conn, info.Name, false, func(p describe.Pool) error {
				for i := range p.Blocks {
					p.Blocks[i].Token = 0
				}
				pools = append(pools, p)
				return nil
			})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return all, pools
}

// Every way to save a keyspace carries its whole description. A new setting fails this test until
// the keyspaces below have it.
func TestDescriptionSurvives(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		old := bed.singleServer("old")
		for _, args := range [][]string{
			{"keyspace", "create", "state", "--mode", "strong", "--quota", "64MiB", "--own-log"},
			{"keyspace", "set", "state", "--history", "3h"},
			{"pool", "state/ids", "define", "1", "100"},
			{"pool", "state/ids", "alloc", "--label", "web"},
			{"put", "app/k", "1"},
			{"keyspace", "set", "app", "--max-value", "1KiB", "--max-keys", "9", "--max-bytes", "1MiB", "--rate", "50", "--settle-after", "1m",
				"--schema", writeFile(t, `{"type":"number"}`), "--order", "causal", "--history", "2h"},
			{"keyspace", "set", "config", "--consul-keyspace", "state", "--consul-prefix", "app/"},
			{"keyspace", "freeze", "app"},
		} {
			bed.mustOn(old, args...)
		}
		want, wantPools := describeAll(t, old)
		for _, samples := range [][2]any{{want["app"], want["state"]}, {want["app"].Settings, want["state"].Settings}} {
			eventual, strong := reflect.ValueOf(samples[0]), reflect.ValueOf(samples[1])
			for i := range eventual.NumField() {
				name := eventual.Type().Field(i).Name
				if eventual.Field(i).IsZero() && strong.Field(i).IsZero() {
					t.Errorf("no keyspace has %s", name)
				}
			}
		}
		check := func(what string, m *nodetest.Machine) {
			t.Helper()
			got, gotPools := describeAll(t, m)
			if !reflect.DeepEqual(got, want) || !reflect.DeepEqual(gotPools, wantPools) {
				t.Errorf("after %s:\n got %+v, %+v\nwant %+v, %+v", what, got, gotPools, want, wantPools)
			}
		}

		backup := filepath.Join(t.TempDir(), "backup")
		bed.mustOn(old, "backup", backup)
		restored := bed.singleServer("restored")
		bed.mustOn(restored, "restore", backup)
		check("restore", restored)

		export := writeFile(t, bed.mustOn(old, "export", "--all"))
		imported := bed.singleServer("imported")
		for range 2 {
			bed.mustOn(imported, "import", "--all", export)
			check("import", imported)
		}

		for _, name := range []string{"app", "state"} {
			bed.mustOn(old, "keyspace", "rm", name, "--yes")
			bed.mustOn(old, "keyspace", "restore", name)
		}
		check("keyspace restore", old)
	})
}

func TestRestoreKeepsSettingsOfEmptyKeyspace(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		m, backup := bed.singleServer("host-1"), filepath.Join(t.TempDir(), "backup")
		bed.mustOn(m, "keyspace", "set", "app", "--max-keys", "1111")
		bed.mustOn(m, "backup", backup)
		bed.mustOn(m, "keyspace", "set", "app", "--max-keys", "2222")
		for _, c := range [][2]string{{"missing", "2222"}, {"present", "2222"}, {"backup", "1111"}} {
			bed.mustOn(m, "restore", backup, "--wins", c[0])
			bed.on(m, "keyspace", "info", "app", "-o", "json").expect(t, codeOK, c[1])
		}
	})
}
