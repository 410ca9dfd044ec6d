package commands

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

const erasedSecret = "hunter2-hunter2"

var advisedCommands = regexp.MustCompile(`(?m)is NOT erased, .* run: (meshkv .*)$`)

// followWarnings runs an erasing command, and then every command that its warnings name, and theirs. It
// returns all the advised commands.
func followWarnings(bed *testbed, m *nodetest.Machine, command string) (advised []string) {
	bed.t.Helper()
	for queue := []string{command}; len(queue) > 0; queue = queue[1:] {
		if len(advised) > 6 {
			bed.t.Fatalf("the advice goes in circles: %q", advised)
		}
		nodetest.Settle(time.Second)
		r := bed.on(m, strings.Fields(strings.ReplaceAll(queue[0], "'", ""))...)
		r.expect(bed.t, codeOK)
		for _, match := range advisedCommands.FindAllStringSubmatch(r.stderr, -1) {
			commands := strings.Split(strings.ReplaceAll(match[1], "meshkv ", ""), " && ")
			queue = append(queue, commands...)
			advised = append(advised, commands...)
		}
	}
	return advised
}

// filesWithSecret lists the files of a node that contain erasedSecret.
func filesWithSecret(t *testing.T, m *nodetest.Machine) (paths []string) {
	t.Helper()
	err := filepath.WalkDir(m.Disk.Dir, func(path string, _ fs.DirEntry, _ error) error {
		if content, _ := os.ReadFile(path); bytes.Contains(content, []byte(erasedSecret)) { // a directory has none
			paths = append(paths, path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return paths
}

// runScript runs commands that are separated by semicolons. SECRET stands for erasedSecret.
func runScript(bed *testbed, m *nodetest.Machine, script string) {
	bed.t.Helper()
	for step := range strings.SplitSeq(strings.ReplaceAll(script, "SECRET", erasedSecret), ";") {
		if args := strings.Fields(step); len(args) > 0 {
			bed.mustOn(m, args...)
			nodetest.Settle(time.Second)
		}
	}
}

func TestErasureNamesCopies(t *testing.T) {
	const (
		secret = "keyspace create consul --mode strong; put consul/app/k SECRET; put consul/app/other kept; "
		over   = "keyspace set config --consul-prefix app/; "
		back   = "keyspace set config --consul-prefix none; "
		twice  = "put ks/k SECRET; keyspace rm ks; put ks/other kept; "
	)
	for _, c := range []struct {
		name, setup, erase string
		advised            string // separated by semicolons
		kept               string // keys that must still have the value "kept"
	}{
		{"moved", secret + over + "del config/k", "erase config/k", "erase consul/app/k", "config/other"},
		{"moved and rotated", secret + over + "put config/k kept", "erase config/k", "erase consul/app/k", "config/k"},
		{"moved, by its old name", secret + over + "put config/k kept", "erase consul/app/k", "erase config/k", "config/k"},
		{"moved back", secret + over + back + "put consul/app/k kept", "erase consul/app/k",
			"del config/k --override; erase config/k", "consul/app/k config/other"},
		{"moved back and thawed", secret + over + back + "keyspace thaw config; del consul/app/k", "erase consul/app/k",
			"del config/k; erase config/k", "config/other"},
		{"moved back and removed", secret + over + back + "keyspace rm config; del consul/app/k", "erase consul/app/k", "erase config/k", "consul/app/other"},
		{"moved again after an erasure", secret + "erase consul/app/k; " + over + "del config/k", "erase config/k", "erase consul/app/k", "config/other"},
		{"moved, history off", secret + over + "del config/k", "keyspace set config --history 0", "keyspace set consul --history 0", "config/other"},
		{"moved back, history off", secret + over + back + "del consul/app/k", "keyspace set consul --history 0", "keyspace rm config --erase", "consul/app/other"},
		{"outside the prefix", secret + "del consul/app/k; erase consul/app/k; " + over + "put consul/k SECRET; del consul/k", "erase consul/k", "", "config/other"},
		{"removed, history off", twice, "keyspace set ks --history 0", "erase ks --removed", "ks/other"},
		{"removed in both modes, history off", twice + "keyspace rm ks; keyspace create ks --mode strong; put ks/k SECRET; keyspace rm ks; " +
			"keyspace create ks --mode strong; put ks/other kept", "keyspace set ks --history 0", "erase ks --removed", "ks/other"},
		{"restored under another name", twice + "keyspace restore ks --as old", "erase ks/k", "del old/k; erase old/k", "ks/other"},
		{"restored twice", twice + "keyspace restore ks --as old; keyspace restore ks --as old --wins missing", "erase ks/k", "del old/k; erase old/k", "ks/other"},
		{"restored, by the new name", twice + "keyspace restore ks --as old; del old/k", "erase old/k", "erase ks/k", "ks/other"},
		{"restored, strong", "keyspace create ks --mode strong; " + twice + "keyspace restore ks --as old", "erase ks/k", "del old/k; erase old/k", "ks/other"},
		{"restored and rotated, strong", "keyspace create ks --mode strong; " + twice + "keyspace restore ks --as old; put old/k kept", "erase ks/k", "erase old/k", "old/k"},
		{"restored and rotated", twice + "keyspace restore ks --as old; put old/k kept", "erase ks/k", "erase old/k", "old/k"},
		{"restored and rotated, history off", twice + "keyspace restore ks --as old; put old/k kept; erase ks --removed",
			"keyspace set ks --history 0", "keyspace set old --history 0", "old/k"},
		{"restored, and the old one erased", twice + "keyspace restore ks --as old; erase ks --removed", "erase ks/k", "del old/k; erase old/k", "ks/other"},
		{"name of a destroyed copy", twice + "keyspace restore ks --as old; keyspace rm old --erase; put old/k kept",
			"keyspace set ks --history 0", "erase ks --removed", "old/k"},
		{"name of a destroyed origin", "put ks/k kept; keyspace rm ks; keyspace restore ks --as old; keyspace rm ks --erase; put ks/k SECRET; del ks/k",
			"erase ks/k", "", "old/k"},
		{"another prefix has moved in", secret + over + back + "keyspace thaw config; del config/k; put consul/web/k kept; " +
			"keyspace set config --consul-prefix web/; del consul/app/k", "erase consul/app/k", "erase config/k; erase consul/web/k", "config/k"},
	} {
		t.Run(c.name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				m := bed.singleServer("s1")
				runScript(bed, m, c.setup)
				if got := strings.Join(followWarnings(bed, m, c.erase), "; "); got != c.advised {
					t.Errorf("got the advice %q, want %q", got, c.advised)
				}
				nodetest.Settle(time.Minute) // turning the history off does not wait
				if paths := filesWithSecret(t, m); len(paths) > 0 {
					t.Errorf("the secret is still in %q", paths)
				}
				for _, key := range []string{"config/k", "consul/app/k", "ks/k", "old/k"} {
					if out := bed.on(m, "get", key).stdout + bed.on(m, "history", key, "--since", "1h").stdout; strings.Contains(out, erasedSecret) {
						t.Errorf("the secret is still readable as %s", key)
					}
				}
				for key := range strings.FieldsSeq(c.kept) {
					bed.on(m, "get", key).expect(t, codeOK, "kept")
				}
			})
		})
	}
}

// Deleting is never advised for a value that is in use, or that a restore has not written.
func TestErasureSparesValuesInUse(t *testing.T) {
	for name, c := range map[string]struct{ setup, erase, want string }{
		"a routed prefix": {"keyspace create consul --mode strong; put consul/app/k v; keyspace set config --consul-prefix app/; keyspace set config --consul-prefix none; " +
			"keyspace thaw config; keyspace set config --consul-prefix web/", "erase consul/app/k", "run: meshkv erase config/k"},
		"an older value": {"put prod/k v; backup FILE; put mine/k own; restore FILE --keyspaces prod --as mine --wins present", "erase prod/k", "run: meshkv erase mine/k"},
		"the origin of a scratch copy": {"put prod/k v; backup FILE; restore FILE --keyspaces prod --as scratch", "keyspace rm scratch --erase",
			"only if these values must disappear everywhere"},
	} {
		t.Run(name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				m := bed.singleServer("s1")
				runScript(bed, m, strings.ReplaceAll(c.setup, "FILE", filepath.Join(m.Disk.Dir, "backup")))
				bed.on(m, strings.Fields(c.erase)...).expect(t, codeOK, c.want)
			})
		})
	}
}

func TestErasureNamesShadowedKeyspace(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.singleServer("s1")
		bed.mustOn(server, "keyspace", "create", "cfg", "--mode", "strong")
		bed.mustOn(server, "put", "cfg/k", "kept")
		m := bed.cluster.Start(node.Config{Name: "a1"})
		bed.mustOn(m, "put", "cfg/k", erasedSecret, "--durable")
		m.Config.Join = []string{server.Node.MeshAddr()}
		m.Restart()
		bed.awaitOutput(erasedSecret+"\n", "get", "cfg~eventual/k", "--addr", m.Node.APIAddr())
		nodetest.Settle(10 * time.Second)

		if got, want := followWarnings(bed, server, "erase cfg/k"), []string{"keyspace rm cfg~eventual --erase"}; !slices.Equal(got, want) {
			t.Errorf("got the advice %q, want %q", got, want)
		}
		if paths := append(filesWithSecret(t, m), filesWithSecret(t, server)...); len(paths) > 0 {
			t.Errorf("the secret is still in %q", paths)
		}
		bed.on(server, "get", "cfg/k").expect(t, codeOK, "kept")
	})
}

func TestEraseRemovedAndOverrideRejectMistakes(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		m := bed.singleServer("s1")
		bed.mustOn(m, "put", "ks/k", "v")
		bed.on(m, "erase", "ks", "--removed").expect(t, codeNotFound, "no removed keyspace")
		bed.on(m, "erase", "ks/k", "--removed").expect(t, codeUsage, "without a key")
		bed.on(m, "del", "ks/", "--prefix", "--override").expect(t, codeUsage, "--override")
		bed.on(m, "del", "ks/other", "--override").expect(t, codeOK, "there was no such key")
		bed.on(m, "del", "sk/k", "--override").expect(t, codeOK, "keyspace sk does not exist")
		bed.on(m, "get", "ks/k").expect(t, codeOK, "v")
	})
}

// The admin of one keyspace learns that another has a copy, but not its name.
func TestErasureHidesForeignCopies(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.startSecured("host-1")
		run := func(command string) string { return bed.must(append(strings.Fields(command), "--addr", a.socket())...) }
		run("put ks/k v")
		run("keyspace rm ks")
		run("keyspace restore ks --as old")
		for name, grants := range map[string]string{"own": "--admin ks", "both": "--admin ks --read old"} {
			c := bed.dial(a.http, strings.TrimSpace(run("token "+name+" -o raw "+grants)))
			e, err := c.Erase(t.Context(), "ks", "k")
			want := []client.ErasureCopy{{Keyspace: "old", Key: "k", Reason: client.CopyRestored, Current: true}}
			if name == "own" {
				want = []client.ErasureCopy{{Reason: client.CopyRestored}}
			}
			if err != nil || !slices.Equal(e.Copies, want) {
				t.Errorf("%s: got %+v, %v, want %+v", grants, e.Copies, err, want)
			}
		}
	})
}

func TestRecordCopyRequiresPermissionOnOrigin(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.startSecured("host-1")
		run := func(command string) string { return bed.must(append(strings.Fields(command), "--addr", a.socket())...) }
		run("put payroll/k v")
		for name, c := range map[string]struct {
			grants, origin string
			want           error
		}{
			"foreign": {"", "payroll", client.ErrDenied},
			"missing": {"", "none", client.ErrDenied},
			"reader":  {"--read payroll", "payroll", nil},
			"admin":   {"--admin payroll", "payroll", nil},
		} {
			conn := bed.dial(a.http, strings.TrimSpace(run("token "+name+" -o raw --admin mine "+c.grants)))
			if _, err := conn.Call(t.Context(), &client.Call{Op: client.OpRecordCopy, Keyspace: "mine", Key: c.origin}); !errors.Is(err, c.want) {
				t.Errorf("%s: got %v, want %v", name, err, c.want)
			}
		}
	})
}

func TestErasureNamesCopiesOfLateWrites(t *testing.T) {
	for _, when := range []string{"during the restore", "later"} {
		t.Run(when, func(t *testing.T) {
			removeWhileCutOff(t, func(t *testing.T, remover, _ shell, heal func()) {
				restore := "keyspace restore ks --as old"
				if when == "later" {
					remover.do(restore)
					restore += " --late-writes"
				}
				heal()
				remover.do(restore)
				for _, key := range []string{"theirs", "new"} {
					remover.expect("erase ks/"+key+" --yes", codeOK, "meshkv del old/"+key)
				}
			})
		})
	}
}
