package commands

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	strongprogram "github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A consulBed is an agent with a Consul endpoint. Its prefix app/ moves to the keyspace config.
type consulBed struct {
	*testbed
	t           *testing.T
	api, consul string
	env         map[string]string // of the commands
}

func newConsulBed(t *testing.T, bed *testbed, name string) *consulBed {
	return bed.newAgent(name).withFlags("--server", "--bootstrap-servers", name).startWithConsul()
}

func (a *testAgent) startWithConsul() *consulBed {
	at := a.sys.machine.Host.Addr(8500)
	a.withFlags("--consul", at).start()
	return &consulBed{testbed: a.sys.bed, t: a.t, api: a.http, consul: at}
}

// run runs a command that must succeed, and returns its result.
func (b *consulBed) run(command string) result {
	b.t.Helper()
	r := b.command(append(strings.Fields(command), "--addr", b.api)...).withEnv(b.env).run()
	if r.code != codeOK {
		b.t.Fatalf("%s: exit code %d:\n%s%s", command, r.code, r.stdout, r.stderr)
	}
	return r
}

func (b *consulBed) move(over bool) {
	b.t.Helper()
	prefix := "none"
	if over {
		prefix = "app/"
	}
	b.run("keyspace set config --consul-prefix " + prefix)
}

// write puts the entries KEY=VALUE:FLAGS through the endpoint, and deletes those that are only a KEY.
func (b *consulBed) write(entries string) {
	b.t.Helper()
	for entry := range strings.FieldsSeq(entries) {
		key, rest, isPut := strings.Cut(entry, "=")
		value, flags, _ := strings.Cut(rest, ":")
		method := http.MethodDelete
		if isPut {
			method, key = http.MethodPut, key+"?flags="+flags
		}
		req, err := http.NewRequest(method, "http://"+b.consul+"/v1/kv/"+key, strings.NewReader(value))
		if err != nil {
			b.t.Fatal(err)
		}
		resp, err := b.httpClient(b.consul).Do(req)
		if err != nil || resp.StatusCode != http.StatusOK {
			b.t.Fatalf("%s %s: %v, %v", method, key, resp, err)
		}
		resp.Body.Close()
	}
}

// want checks all keys that Consul's clients see, in the form that write takes.
func (b *consulBed) want(entries string) {
	b.t.Helper()
	var pairs []struct {
		Key   string
		Value []byte
		Flags uint64
	}
	if err := json.Unmarshal([]byte(consulGet(b.t, b.testbed, b.consul, "/v1/kv/?recurse")), &pairs); err != nil {
		b.t.Fatal(err)
	}
	var got []string
	for _, p := range pairs {
		got = append(got, fmt.Sprintf("%s=%s:%d", p.Key, p.Value, p.Flags))
	}
	if !slices.Equal(got, strings.Fields(entries)) {
		b.t.Fatalf("Consul's keys are\n%s, want\n%s", strings.Join(got, " "), entries)
	}
}

func (b *consulBed) now() string {
	time.Sleep(2 * time.Second)
	defer time.Sleep(2 * time.Second)
	return time.Now().UTC().Format(time.RFC3339)
}

// savedKeys has the folder, and keys on both sides of its stored name.
const savedKeys = "app/=f:1 app/a=old:2 app/b=old:3 app/c=same:4 app/~z=old:5 other=old:6"

// Restore and import put Consul's keys where the prefix is now, wherever it was when they were saved.
func TestFileRepairsFollowConsulPrefix(t *testing.T) {
	const (
		mistake = "app/ app/a app/b=new:7 app/c=same:8 app/new=new:9 app/~z other"
		missing = "app/=f:1 app/a=old:2 app/b=new:7 app/c=same:8 app/new=new:9 app/~z=old:5 other=old:6"
		merged  = "app/=f:1 app/a=old:2 app/b=old:3 app/c=same:4 app/new=new:9 app/~z=old:5 other=old:6"
	)
	repairs := map[string]string{
		"restore BACKUP --wins missing":        missing,
		"restore BACKUP --wins backup":         merged,
		"restore BACKUP --wins backup --exact": savedKeys,
		"import --all EXPORT":                  merged,
	}
	// Each letter is a place of the prefix, strong or eventual. The files are written at the bar.
	for _, places := range []string{"s|e", "se|", "se|s", "ses|e"} {
		for _, command := range slices.Sorted(maps.Keys(repairs)) {
			t.Run(places+" "+command, func(t *testing.T) {
				runTestbed(t, func(t *testing.T, bed *testbed) {
					b, backup, want := newConsulBed(t, bed, "host-1"), filepath.Join(t.TempDir(), "backup"), repairs[command]
					b.write(savedKeys)
					var export string
					for _, place := range places[1:] {
						if place != '|' {
							b.move(place == 'e')
							continue
						}
						b.run("backup " + backup)
						export = writeFile(t, b.run("export --all").stdout)
					}
					b.write(mistake)
					command := strings.NewReplacer("BACKUP", backup, "EXPORT", export).Replace(command)
					if places == "se|s" && strings.HasPrefix(command, "import") {
						b.run("keyspace thaw config")
					}
					before := consulGet(t, bed, b.consul, "/v1/kv/?recurse")
					b.run(command + " --dry-run")
					if after := consulGet(t, bed, b.consul, "/v1/kv/?recurse"); after != before {
						t.Fatalf("a dry run has changed %s to %s", before, after)
					}
					for range 2 {
						r := b.run(command)
						if places == "s|e" && strings.Contains(command, "--exact") { // the backup lacks config
							r.expect(t, codeOK, `skipped "new"`)
							want = merged
						}
						b.want(want)
					}
					b.write("app/a=written:0")
				})
			})
		}
	}
}

func TestRestoreOfOneSideOfConsulPrefix(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b, dir := newConsulBed(t, bed, "host-1"), t.TempDir()
		b.write("app/a=old:2 other=old:0")
		b.move(true)
		b.run("backup " + dir + "/all")
		b.run("backup --keyspaces consul " + dir + "/strong")
		strong, eventual := writeFile(t, b.run("export consul").stdout), writeFile(t, b.run("export config").stdout)

		b.write("app/a=new:3 app/b=new:4")
		b.run("import config " + eventual)
		b.want("app/a=old:2 app/b=new:4 other=old:0")
		b.write("app/a=old:5")
		b.run("keyspace freeze config")
		b.run("keyspace rollback config " + eventual)
		b.run("keyspace thaw config")
		b.want("app/a=old:2 other=old:0")

		// A file without the prefix's keys deletes none of them.
		b.move(false)
		b.write("app/a=new:3 app/b=new:4")
		b.run("restore "+dir+"/strong --wins backup --exact").expect(t, codeOK, "import consul/app/ FILE")
		b.run("import consul "+strong+" --prune").expect(t, codeOK, "import consul/app/ FILE")
		b.want("app/a=new:3 app/b=new:4 other=old:0")
		b.run("import consul/app/ " + eventual)
		b.want("app/a=old:2 app/b=new:4 other=old:0")
		b.write("app/a")
		b.run("restore " + dir + "/all --keyspaces consul --wins missing")
		b.want("app/a=old:2 app/b=new:4 other=old:0")

		// A prefix that the command names is pruned where it is now.
		b.move(true)
		b.run("import consul/app/ " + eventual + " --prune")
		b.want("app/a=old:2 other=old:0")
	})
}

func TestNewClusterGetsConsulPrefix(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		old, backup := newConsulBed(t, bed, "old"), filepath.Join(t.TempDir(), "backup")
		old.write(savedKeys)
		old.move(true)
		old.run("keyspace freeze config")
		old.run("backup " + backup)
		export := writeFile(t, old.run("export --all").stdout)
		for i, command := range []string{"restore " + backup, "import --all " + export} {
			b := newConsulBed(t, bed, fmt.Sprint("new-", i))
			b.run(command+" --dry-run").expect(t, codeOK, "would serve")
			b.run(command)
			b.want(savedKeys)
			b.run("keyspace info config -o json").expect(t, codeOK, `"consul_prefix"`, `"frozen"`)
		}
	})
}

// Version 0.5 restores a fence over the current keys, and the endpoint then advises a move.
func TestMoveKeepsKeysBehindRestoredFence(t *testing.T) {
	for _, over := range []bool{true, false} {
		t.Run(fmt.Sprint("over=", over), func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				b := newConsulBed(t, bed, "host-1")
				b.write("app/a=old:1")
				b.move(true)
				b.move(false)
				b.write("app/a=current:2 app/b=current:3")
				fence := strongprogram.Step{Op: strongprogram.OpSet, Key: strongprogram.FenceKey + "app/", Value: []byte(`{"keyspace":"config","phase":"in-eventual"}`), LockIndex: strongprogram.FenceMark}
				conn := bulk.Conn{Caller: bed.dial(b.api, "")}
				if _, err := conn.StrongCall(t.Context(), "consul", &client.StrongCall{Kind: client.CallProgram, Program: &strongprogram.Program{Steps: []strongprogram.Step{fence}}}); err != nil {
					t.Fatal(err)
				}
				b.move(over)
				b.write("app/c=next:0")
				b.want("app/a=current:2 app/b=current:3 app/c=next:0")
			})
		})
	}
}

func TestRestoreWarnsOfThawedCopy(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b, backup := newConsulBed(t, bed, "host-1"), filepath.Join(t.TempDir(), "backup")
		b.write("app/a=1:1 app/gone=1:2")
		b.move(true)
		b.move(false)
		b.run("keyspace thaw config")
		b.write("app/a=2:3 app/gone")
		b.run("backup " + backup)
		b.run("del --prefix --yes config/")
		b.move(true)
		b.run("restore --wins backup "+backup).expect(t, codeOK, `1 key, such as "gone", that Consul's clients did not see`)
		b.want("app/a=2:3 app/gone=1:2")
	})
}

// A callHook runs before each call.
type callHook struct {
	client.Caller
	before func(*client.Call)
}

func (h callHook) Call(ctx context.Context, c *client.Call) (client.Reply, error) {
	h.before(c)
	return h.Caller.Call(ctx, c)
}

func TestBackupNoticesFirstMoveOfConsulPrefix(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b := newConsulBed(t, bed, "host-1")
		b.write("app/a=1:1")
		move := sync.OnceFunc(func() { b.move(true) })
		conn := &bulk.Conn{Caller: callHook{bed.dial(b.api, ""), func(c *client.Call) {
			if c.Op == client.OpBackupSecurity { // the keyspaces have been listed
				move()
			}
		}}}
		if _, err := backup.Save(t.Context(), conn, backup.Output{Writer: io.Discard}, backup.SaveOptions{}); !errors.Is(err, client.ErrConflict) {
			t.Errorf("a backup during the move: got %v, want a conflict", err)
		}
		b.run("backup --keyspaces consul "+t.TempDir()+"/strong").expect(t, codeOK, `lacks the keys of consul under "app/"`)
	})
}

func TestRestoreOfMissingKeysKeepsFlagsOfNewKey(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b, file := newConsulBed(t, bed, "host-1"), filepath.Join(t.TempDir(), "backup")
		b.write("app/a=old:1 app/b=old:2 app/c=old:3")
		b.move(true)
		b.run("backup " + file)
		b.write("app/a app/b")
		create := sync.OnceFunc(func() { b.write("app/a=new:4") })
		conn := &bulk.Conn{Caller: callHook{bed.dial(b.api, ""), func(c *client.Call) {
			if c.Op == client.OpUpdate {
				create()
			}
		}}}
		r, err := backup.OpenRestore(bulk.Input{Path: file}, backup.RestoreOptions{Wins: backup.WinsMissing})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		if _, err := r.Run(t.Context(), conn); err != nil {
			t.Fatal(err)
		}
		b.want("app/a=new:4 app/b=old:2 app/c=old:3")
	})
}

// newSecuredConsulBed returns a secured cluster's administrator, and a function that creates a client
// with the given permissions.
func newSecuredConsulBed(t *testing.T, bed *testbed, flags ...string) (admin *consulBed, newClient func(grants string) *consulBed) {
	a := bed.newAgent("host-1").withFlags(append(flags, "--init")...).start()
	admin = &consulBed{testbed: bed, t: t, api: a.socket()}
	admin.run("keyspace create consul --mode strong")
	clients := 0
	return admin, func(grants string) *consulBed {
		clients++
		token := strings.TrimSpace(admin.run(fmt.Sprintf("token client-%d -o raw %s", clients, grants)).stdout)
		return &consulBed{testbed: bed, t: t, api: "https://" + a.http, env: map[string]string{accessTokenEnv: token}}
	}
}

func TestImportUnderConsulPrefixNeedsNoPermissionOnFlags(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		admin, newClient := newSecuredConsulBed(t, bed)
		admin.run("import consul " + writeFile(t, `{"key":"app/db/flagged","value":"MQ==","flags":7}`))
		admin.move(true)
		limited := newClient("--read config --write config/db/")
		admin.run("put source/plain 2")
		if r := limited.run("import config/db/ " + writeFile(t, admin.run("export source").stdout)); strings.Contains(r.stderr, "warning") {
			t.Errorf("an import without flags warns: %s", r.stderr)
		}
		admin.run("put source/flagged 3")
		limited.run("import config/db/ "+writeFile(t, admin.run("export source").stdout)).expect(t, codeOK, "1 put", "without their Consul flags")
		limited.run("get config/db/flagged").expect(t, codeOK, "3")
	})
}

func TestRestoreKeepsHistoryOfStrongKeyspace(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		admin, newClient := newSecuredConsulBed(t, bed)
		dir := t.TempDir()
		admin.run("put consul/k saved")
		for _, period := range []string{"0", "2h", "9h"} {
			admin.run("keyspace set consul --history " + period)
			admin.run("backup --keyspaces consul " + dir + "/" + period)
		}
		admin.run("keyspace set consul --history 5h")
		admin.run("put consul/k past")
		at := admin.now()
		for _, period := range []string{"0", "2h"} {
			admin.run("restore --wins backup "+dir+"/"+period).expect(t, codeOK, "would erase past values")
			admin.run("get consul/k --at "+at).expect(t, codeOK, "past")
		}
		newClient("--read consul --write consul").run("restore --wins backup "+dir+"/9h").expect(t, codeOK, "keyspace set consul --history 9h")
		admin.run("export --all").expect(t, codeOK, `"history":"5h`)
		admin.run("restore --wins backup " + dir + "/9h")
		admin.run("export --all").expect(t, codeOK, `"history":"9h`)
	})
}

func TestPruneKeepsPrefixOfOldExportWithoutAdmin(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		admin, newClient := newSecuredConsulBed(t, bed)
		admin.run("put consul/app/a kept")
		admin.run("put consul/other 1")
		admin.move(true)
		header := fmt.Sprintf(`{"format":"meshkv-export/1","keyspace":"consul","node":"host-1","at":%q}`, time.Now().Add(-3*time.Hour).Format(time.RFC3339))
		_, rest, _ := strings.Cut(admin.run("export consul").stdout, "\n")
		admin.move(false)
		admin.run("keyspace thaw config") // deletes the mount
		for _, b := range []*consulBed{newClient("--read consul --write consul"), admin} {
			b.run("put consul/new 1")
			b.run("import consul --prune --force "+writeFile(t, header+"\n"+rest)).expect(t, codeOK, "1 deleted", `skipped the keys under "app/"`)
			b.run("get consul/app/a").expect(t, codeOK, "kept")
		}
	})
}

func TestRestoreOfRemovedKeyspaceLeavesServedPrefix(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		admin, _ := newSecuredConsulBed(t, bed)
		admin.run("put consul/app/a 1")
		admin.move(true)
		admin.run("keyspace rm consul --yes")
		admin.now()
		admin.run("keyspace restore consul").expect(t, codeOK, "stay as they are in the eventual keyspace config")
	})
}

// A strong keyspace gets the fences of its mounts, whichever command creates it again.
func TestFileRepairsFollowPrefixAfterRemoval(t *testing.T) {
	const kept, merged = "app/b=new:7", "app/a=old:2 app/b=old:3"
	for _, c := range []struct {
		command string
		moved   bool // when the files were written
		want    string
		note    string
	}{
		{"keyspace restore consul", true, kept, "stay as they are"},
		{"restore BACKUP --keyspaces consul", true, kept, "stay as they are"},
		{"restore BACKUP --wins present", true, kept, ""},
		{"restore BACKUP --wins present", false, kept, "2 left unchanged"},
		{"restore BACKUP --wins missing", false, "app/a=old:2 app/b=new:7", ""},
		{"restore BACKUP --wins backup", false, merged, ""},
		{"import --all EXPORT", false, merged, ""},
		{"import --all EXPORT", true, merged, ""},
	} {
		for _, endpoint := range []bool{true, false} { // an endpoint creates its keyspace at the first use
			t.Run(fmt.Sprintf("%s moved=%t endpoint=%t", c.command, c.moved, endpoint), func(t *testing.T) {
				runTestbed(t, func(t *testing.T, bed *testbed) {
					server, b := newServerAndConsulBed(t, bed)
					backup := filepath.Join(t.TempDir(), "backup")
					b.write("app/a=old:2 app/b=old:3 other=old:6")
					if c.moved {
						b.move(true)
					}
					b.run("backup " + backup)
					export := writeFile(t, b.run("export --all").stdout)
					b.move(true)
					b.write("app/a app/b=new:7")
					b.run("keyspace rm consul --yes")
					b.now()
					bed.meshkv("keyspace", "info", "consul", "--addr", server.api).expect(t, codeNotFound)
					if endpoint {
						server = b
					}
					server.run(strings.NewReplacer("BACKUP", backup, "EXPORT", export).Replace(c.command)).expect(t, codeOK, c.note)
					b.now()
					b.want(c.want + " other=old:6")
					bed.meshkv("get", "consul/app/a", "--addr", b.api).expect(t, codeNotFound)
				})
			})
		}
	}
}

// newServerAndConsulBed starts a server without an endpoint, and an agent with one.
func newServerAndConsulBed(t *testing.T, bed *testbed) (server, agent *consulBed) {
	s := bed.newAgent("host-1").withFlags("--server", "--bootstrap-servers", "host-1")
	s.start()
	agent = bed.newAgent("host-2", s.bind).startWithConsul()
	nodetest.Settle(time.Minute) // an endpoint also uses its keyspace shortly after it has started
	return &consulBed{testbed: bed, t: t, api: s.http}, agent
}

// Consul's clients see keys, although the strong keyspace has none.
func TestRestoreWithoutPolicyKeepsServedPrefix(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server, b := newServerAndConsulBed(t, bed)
		backup := filepath.Join(t.TempDir(), "backup")
		b.write("app/a=old:2 app/b=old:3")
		b.run("backup " + backup)
		b.move(true)
		b.write("app/a app/b=new:7")
		bed.meshkv("restore", backup, "--addr", b.api).expect(t, codeConflict, "already keys in consul")
		for _, at := range []*consulBed{server, b} {
			b.run("keyspace rm consul --yes")
			b.now()
			for _, flags := range []string{" --dry-run", ""} {
				at.run("restore "+backup+flags).expect(t, codeOK, "2 left unchanged", `skipped the keys under "app/"`, "--wins backup")
			}
			b.now()
			b.want("app/b=new:7")
		}
	})
}

// The file has both keyspaces, but the prefix had not moved yet.
func TestRepairOfBothKeyspacesFollowsPrefixAfterRemoval(t *testing.T) {
	for _, command := range []string{"restore BACKUP --wins backup --exact", "import --all EXPORT"} {
		t.Run(command, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				server, b := newServerAndConsulBed(t, bed)
				backup := filepath.Join(t.TempDir(), "backup")
				b.write("app/a=old:2 app/b=old:3 other=old:6")
				b.run("put config/own 1")
				b.run("backup " + backup)
				command := strings.NewReplacer("BACKUP", backup, "EXPORT", writeFile(t, b.run("export --all").stdout)).Replace(command)
				b.move(true)
				b.write("app/a app/b=new:7")
				b.run("keyspace rm consul --yes")
				b.now()
				const adopted = "config: includes the keys that were saved as consul/app/"
				server.run("restore "+backup+" --dry-run --keyspaces config --wins backup").expect(t, codeOK, adopted)
				server.run("restore "+backup+" --dry-run --wins present").expect(t, codeOK, `skipped the keys under "app/"`)
				for _, flags := range []string{" --dry-run", ""} {
					r := server.run(command + flags)
					r.expect(t, codeOK, adopted)
					if strings.Contains(r.stderr, "dropped the Consul flags") {
						t.Errorf("%s%s: %s", command, flags, r.stderr)
					}
				}
				b.now()
				b.want("app/a=old:2 app/b=old:3 app/own=1:0 other=old:6")
			})
		})
	}
}

func TestBackupOfOnlyFencesKeepsEarlierFile(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		b, backup := newConsulBed(t, bed, "host-1"), "backup "+filepath.Join(t.TempDir(), "backup")
		b.write("other=1:0")
		b.move(true)
		b.run(backup)
		b.run("keyspace rm consul --yes")
		b.run("keyspace create consul --mode strong")
		b.run(backup).expect(t, codeOK, "the earlier file was kept")
		if r := b.run(backup); strings.Contains(r.stderr, "kept") {
			t.Errorf("a backup without keys was kept: %s", r.stderr)
		}
	})
}

// A client that may not read the mounts learns of one only by creating the strong keyspace.
func TestImportByRestrictedClientFollowsPrefixAfterRemoval(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		admin, newClient := newSecuredConsulBed(t, bed)
		admin.run("keyspace create state --mode strong")
		admin.run("put state/app/a saved")
		admin.run("put config/own 1")
		export := writeFile(t, admin.run("export --all").stdout)
		admin.run("keyspace set config --consul-prefix app/ --consul-keyspace state")
		admin.run("del config/a")
		admin.run("keyspace rm state --yes")
		newClient("--read config --write config --read consul --write consul --read state --write state --admin state").run("import --all " + export)
		admin.run("get config/a").expect(t, codeOK, "saved")
	})
}

func TestFirstUseWithoutAdminSetsInheritedFence(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		admin, newClient := newSecuredConsulBed(t, bed, "--consul", "127.0.0.1:8500")
		admin.move(true)
		writer := newClient("--read consul --write consul")
		nodetest.Settle(time.Minute) // see newServerAndConsulBed
		admin.run("keyspace rm consul --yes")
		bed.command("put", "consul/app/hidden", "1", "--addr", writer.api).withEnv(writer.env).run().expect(t, codeConflict, "has moved")
	})
}

func TestCreateKeyspaceOfEndpointAfterRemoval(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		_, b := newServerAndConsulBed(t, bed)
		b.run("keyspace rm consul --yes")
		const create, note = "keyspace create consul --mode strong --quota 64MiB", "already existed"
		if r := b.run(create); strings.Contains(r.stderr, note) {
			t.Errorf("the first creation prints %s", r.stderr)
		}
		b.run(create).expect(t, codeOK, note)
	})
}

// A repair that finds the keyspace must not overtake the call that is still creating it.
func TestFileRepairsAwaitInheritedFence(t *testing.T) {
	for _, command := range []string{"restore BACKUP --wins backup --no-epoch", "import --all EXPORT", "import consul EXPORT"} {
		t.Run(command, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				b, backup := newConsulBed(t, bed, "host-1"), filepath.Join(t.TempDir(), "backup")
				b.run("keyspace create consul --mode strong --quota 64MiB --own-log")
				b.write("app/a=old:2")
				b.run("backup " + backup)
				export := writeFile(t, b.run("export --all").stdout)
				b.move(true)
				b.write("app/a=new:7")
				b.dropFence()
				// Without its history, the keyspace looks as it does just before it inherits the fence.
				conn := bulk.Conn{Caller: bed.dial(b.api, "")}
				status, err := conn.StrongCall(t.Context(), "consul", &client.StrongCall{Kind: client.CallStatus})
				if err == nil {
					_, err = conn.StrongCall(t.Context(), "consul", &client.StrongCall{Kind: client.CallCompact, Revision: status.Revision})
				}
				if err != nil {
					t.Fatal(err)
				}
				b.run(strings.NewReplacer("BACKUP", backup, "EXPORT", export).Replace(command))
				b.want("app/a=old:2")
			})
		})
	}
}
