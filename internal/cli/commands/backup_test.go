package commands

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/reply"
)

// contentsOf returns the changes that recreate a keyspace.
func contentsOf(t *testing.T, ctx context.Context, c client.Cluster, name string) (all []client.Change) {
	t.Helper()
	ks, err := c.Keyspace(ctx, name)
	if err != nil {
		t.Fatal(err)
	}
	for changes, err := range client.Contents(ctx, ks) {
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, changes...)
	}
	return all
}

// A backup taken at a node that replicates only some keyspaces restores everything into
// another cluster: all types, expiry times to the millisecond, settings, and strong
// keyspaces.
func TestBackupRoundTrip(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		first := bed.startServer("host-1")
		asked := bed.newAgent("host-2", first.bind)
		asked.flags = []string{"--keyspaces", "other"}
		asked.start().awaitAlive(2)
		ctx, c := first.connect()
		ks, err := c.Keyspace(ctx, "net")
		if err != nil {
			t.Fatal(err)
		}
		long := bytes.Repeat([]byte("x"), 60<<10)
		changes := []client.Change{
			{Verb: client.VerbBoundedCreate, Key: "bounded", Bound: 1, N: 7},
			{Verb: client.VerbCounterAdd, Key: "counter", N: -5},
			{Verb: client.VerbFlagEnable, Key: "flag"},
			{Verb: client.VerbLogCap, Key: "log", N: 9},
			{Verb: client.VerbLogAppend, Key: "log", Value: []byte("one")},
			{Verb: client.VerbLogAppend, Key: "log", Value: []byte("two")},
			{Verb: client.VerbMapPut, Key: "map", Path: []string{"a", "\xff"}, Value: []byte("1")},
			{Verb: client.VerbPut, Key: "register\n", Value: []byte{}, Expires: time.Now().Add(time.Hour).Truncate(time.Millisecond)},
			{Verb: client.VerbSetAdd, Key: "set", Path: []string{"x"}},
		}
		if _, err := ks.Update(ctx, changes, nil); err != nil {
			t.Fatal(err)
		}
		for i := range 12 { // enough entries to spread one log over several chunks
			value := append(fmt.Appendf(nil, "%02d", i), long...)
			if _, err := ks.Update(ctx, []client.Change{{Verb: client.VerbLogAppend, Key: "long", Value: value}}, nil); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := ks.Put(ctx, "bound", nil, &client.PutOptions{Ephemeral: true}); err != nil {
			t.Fatal(err)
		}
		bed.must("keyspace", "set", "net", "--max-keys", "50", "--addr", first.http)
		bed.must("keyspace", "create", "locks", "--mode", "strong", "--own-log", "--addr", first.http)
		bed.must("put", "locks/a", "1", "--addr", first.http)

		file := filepath.Join(t.TempDir(), "all.backup")
		if out := bed.must("backup", file, "--addr", asked.http); !strings.Contains(out, "1 value skipped") {
			t.Errorf("backup: got %s", out)
		}
		second := bed.startServer("host-9")
		if out := bed.must("restore", file, "--dry-run", "--addr", second.http); !strings.Contains(out, "would be created") {
			t.Errorf("dry run: got %s", out)
		}
		if out := bed.must("keyspace", "ls", "-o", "raw", "--addr", second.http); out != "" {
			t.Errorf("a dry run made keyspaces: %s", out)
		}
		bed.must("restore", file, "--addr", second.http)
		ctx2, c2 := second.connect()
		want := slices.DeleteFunc(contentsOf(t, ctx, c, "net"), func(c client.Change) bool { return c.Key == "bound" })
		if got := contentsOf(t, ctx2, c2, "net"); !reflect.DeepEqual(got, want) {
			t.Errorf("restored:\n%.3000v\nwant\n%.3000v", got, want)
		}
		if out := bed.must("get", "locks/a", "--addr", second.http); strings.TrimSpace(out) != "1" {
			t.Errorf("strong: got %q", out)
		}
		if s, err := c2.Settings(ctx2, "net"); err != nil || s.MaxKeys != 50 {
			t.Errorf("settings: got %+v, %v", s, err)
		}
		if i, err := c2.StrongInfo(ctx2, "locks"); err != nil || reply.IsSharedLog(i.Group) {
			t.Errorf("strong keyspace: got %+v, %v", i, err)
		}
	})
}

// --wins decides what a restore does with existing keys.
func TestRestoreIntoExistingKeys(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.newAgent("host-1").start()
		run := func(code int, args ...string) result {
			t.Helper()
			r := bed.meshkv(append(args, "--addr", a.http)...)
			if r.code != code {
				t.Fatalf("meshkv %v: code %d, want %d\n%s%s", args, r.code, code, r.stdout, r.stderr)
			}
			return r
		}
		file := filepath.Join(t.TempDir(), "net.backup")
		run(0, "put", "net/a", "old")
		run(0, "set", "add", "net/s", "x")
		run(0, "put", "net/lost", "old")
		run(0, "backup", file)
		state := func() string {
			t.Helper()
			text := ""
			for _, key := range []string{"a", "lost", "new"} {
				text += strings.TrimSpace(bed.meshkv("get", "net/"+key, "--addr", a.http).stdout) + " "
			}
			return text + strings.ReplaceAll(strings.TrimSpace(run(0, "set", "ls", "net/s", "-o", "raw").stdout), "\n", ",")
		}
		change := func() {
			run(0, "put", "net/a", "now")
			run(0, "put", "net/new", "now")
			run(0, "set", "add", "net/s", "y")
			run(0, "del", "net/lost")
		}
		change()
		if r := run(codeConflict, "restore", file); !strings.Contains(r.stderr, "--wins") || state() != "now  now x,y" {
			t.Errorf("without a choice: %s, then %s", r.stderr, state())
		}
		for _, tt := range []struct{ flags, want string }{
			{"--wins=present", "now  now x,y"},
			{"--wins=missing", "now old now x,y"},
			{"--wins=backup", "old old now x"},
			{"--wins=backup --exact", "old old  x"},
		} {
			change()
			flags := strings.Fields(tt.flags)
			run(0, append([]string{"restore", file, "--dry-run"}, flags...)...)
			if got := state(); got != "now  now x,y" {
				t.Errorf("%s, dry run: got %s", tt.flags, got)
			}
			run(0, append([]string{"restore", file}, flags...)...)
			if got := state(); got != tt.want {
				t.Errorf("%s: got %q, want %q", tt.flags, got, tt.want)
			}
		}
		run(codeUsage, "restore", file, "--wins", "me")
		run(codeUsage, "restore", file, "--exact")
		run(codeNotFound, "restore", file, "--keyspaces", "other")
		if r := run(0, "restore", file, "--keyspaces", "", "--wins", "backup"); !strings.Contains(r.stderr, "--keyspaces is empty") {
			t.Errorf("an empty list of keyspaces: got %+v, want a warning", r)
		}
		run(codeNotFound, "backup", file, "--keyspaces", "other")
	})
}

// A listedNode is a fake node named host-1. It lists its members and keyspaces, but loses
// the connection after the first chunk of a keyspace's contents.
type listedNode struct {
	fakeNode
	status    client.Status
	members   []client.Member
	keyspaces []client.KeyspaceInfo
	directory []client.Entry // the _members keyspace
}

func (n *listedNode) Call(_ context.Context, c *client.Call) (r client.Reply, err error) {
	switch c.Op {
	case client.OpKeyspaces:
		r.Document = n.keyspaces
	case client.OpMembers:
		r.Document = n.members
	case client.OpStatus:
		n.status.Name = "host-1"
		r.Document = n.status
	case client.OpList:
		r.Entries = n.directory
	case client.OpBackupSecurity:
		r.Document = client.SecurityPage{}
	default:
		panic("unexpected operation " + c.Op.String())
	}
	return r, nil
}

func (n *listedNode) Watch(context.Context, *client.Call) (client.Watch, error) {
	return &brokenWatch{}, nil
}

type brokenWatch struct{ sent bool }

func (w *brokenWatch) Next(context.Context) (client.Event, error) {
	if w.sent {
		return client.Event{}, fmt.Errorf("%w: the node is gone", client.ErrUnavailable)
	}
	w.sent = true
	chunk := client.AppendChanges(nil, []client.Change{{Verb: client.VerbPut, Key: "a"}})
	return client.Event{Type: client.EventPut, Entry: client.Entry{Value: chunk}}, nil
}

func (w *brokenWatch) Close() error { return nil }

// A failed backup leaves the existing file unchanged and creates no other. When it is
// written to stdout it lacks its trailer, so a restore rejects it.
func TestBrokenBackupLeavesNoFile(t *testing.T) {
	n := &listedNode{keyspaces: []client.KeyspaceInfo{{Name: "net", Mode: modeEventual}}}
	dir := t.TempDir()
	file := filepath.Join(dir, "all.backup")
	if err := os.WriteFile(file, []byte("old backup"), 0o600); err != nil {
		t.Fatal(err)
	}
	if r := fakeRun(t, n, "", "backup", file); r.code != codeUnavailable {
		t.Errorf("got %+v", r)
	}
	if r := fakeRun(t, &listedNode{status: client.Status{NotReady: []string{"no seed"}}}, "", "backup", file); r.code != codeUnavailable || !strings.Contains(r.stderr, "no seed") {
		t.Errorf("a node that knows no keyspaces yet: got %+v", r)
	}
	if r := fakeRun(t, &listedNode{}, "", "backup", file); r.code != codeUnavailable || !strings.Contains(r.stderr, "with admin permission") {
		t.Errorf("a node that withholds why it is not ready: got %+v", r)
	}
	entries, err := os.ReadDir(dir)
	if text, _ := os.ReadFile(file); err != nil || len(entries) != 1 || string(text) != "old backup" {
		t.Errorf("the directory has %v, and the file %q", entries, text)
	}
	r := fakeRun(t, n, "", "backup", "-")
	if r.code != codeUnavailable {
		t.Errorf("to stdout: %+v", r)
	}
	if r := fakeRun(t, &fakeNode{}, r.stdout, "restore", "-"); r.code != codeError || !strings.Contains(r.stderr, "nothing was changed") { // fakeNode would panic if it were called
		t.Errorf("restore: %+v", r)
	}
	var complete bytes.Buffer
	w, err := backup.NewWriter(&complete, backup.Head{})
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	if r := fakeRun(t, &fakeNode{}, complete.String(), "restore", "-"); r.code != 0 {
		t.Errorf("an empty backup: %+v", r)
	}
}

// A backup warns when it may lack keyspaces.
func TestBackupWarnsAboutUnreachableMembers(t *testing.T) {
	const every = `{"keyspaces":["*"]}`
	for _, tt := range []struct {
		name, self, suspect string // self and suspect are the _members entries of host-1 and host-2
		failed              bool   // whether there is a failed member host-3
		notReady            string
		want                string // expected on stderr
	}{
		{"all hold all", every, every, true, "", ""},
		{"one holds others", `{"keyspaces":["other"]}`, `{"keyspaces":["net"]}`, false, "", "host-2. "},
		{"one that failed may hold others", `{"keyspaces":["other"]}`, `{"keyspaces":["other"]}`, true, "", "host-2, host-3. "},
		{"one left a keyspace", `{"keyspaces":["*"],"without":["net"]}`, every, false, "", "host-2. "},
		{"alone", every, every, false, "no seed", "no seed"},
	} {
		n := &listedNode{
			status:    client.Status{Ready: tt.notReady == "", NotReady: []string{tt.notReady}},
			keyspaces: []client.KeyspaceInfo{{Name: "other", Mode: modeEventual}},
			members:   []client.Member{{Name: "host-1", Inc: "1", Status: client.MemberAlive}, {Name: "host-2", Inc: "2", Status: client.MemberSuspect}},
			directory: []client.Entry{{Key: "host-1", Value: []byte(tt.self)}, {Key: "host-2", Value: []byte(tt.suspect)}},
		}
		if tt.failed {
			n.members = append(n.members, client.Member{Name: "host-3", Inc: "3", Status: client.MemberFailed})
		}
		r := fakeRun(t, n, "", "backup", "x", "--dry-run")
		if r.code != 0 || !strings.Contains(r.stderr, tt.want) || tt.want == "" && r.stderr != "" {
			t.Errorf("%s: got %+v, want %q", tt.name, r, tt.want)
		}
		r = fakeRun(t, n, "", "backup", "x", "--dry-run", "--keyspaces", "other")
		if r.code != 0 || (r.stderr == "") != (tt.notReady == "") {
			t.Errorf("%s, a keyspace that is there: got %+v", tt.name, r)
		}
	}
}

// A backup replaces the target of a symbolic link, not the link. A path that refers to
// stdout is treated like "-".
func TestBackupKeepsLinks(t *testing.T) {
	dir := t.TempDir()
	path := func(name string) string { return filepath.Join(dir, name) }
	if err := errors.Join(os.WriteFile(path("there"), nil, 0o600), os.Mkdir(path("sub"), 0o700)); err != nil {
		t.Fatal(err)
	}
	for link, to := range map[string]string{"sub/a": "../there", "b": "sub/a", "c": "sub/d", "sub/d": "../new"} {
		if err := os.Symlink(filepath.FromSlash(to), path(link)); err != nil {
			t.Skipf("no links here: %v", err)
		}
	}
	n := &listedNode{status: client.Status{Ready: true}}
	for link, file := range map[string]string{"b": "there", "c": "new"} {
		if r := fakeRun(t, n, "", "backup", path(link)); r.code != 0 {
			t.Fatalf("%s: got %+v", link, r)
		}
		info, err := os.Lstat(path(link))
		if text, _ := os.ReadFile(path(file)); err != nil || info.Mode().IsRegular() || !strings.HasPrefix(string(text), backup.Format) {
			t.Errorf("%s: got %v, %v, and in %s %q", link, info, err, file, text)
		}
	}

	out, err := os.Create(path("out"))
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	var stderr bytes.Buffer
	a := newApp(nil, out, &stderr, func(string) (string, bool) { return "", false })
	a.dial = func(context.Context, string, *client.DialOptions) (remote.Node, error) { return n, nil }
	code := a.run(t.Context(), []string{"backup", out.Name()})
	if _, err := backup.Read(out); code != 0 || err != nil || stderr.Len() == 0 {
		t.Errorf("into stdout: code %d, %v, stderr %q", code, err, &stderr)
	}
}

// A backup job may run at a rebuilt cluster before the operator has restored the job's last file.
func TestEmptyBackupKeepsEarlierOne(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		old, rebuilt := bed.startSecured("old").socket(), bed.startSecured("new").socket()
		file := filepath.Join(t.TempDir(), "nightly.backup")
		bed.must("wait", "--addr", old)
		if err := os.WriteFile(file, nil, 0o600); err != nil { // as mktemp does
			t.Fatal(err)
		}
		bed.must("backup", file, "--addr", old)
		bed.must("put", "config/color", "blue", "--addr", old)
		bed.must("keyspace", "create", "unused", "--addr", old)
		for _, flags := range [][]string{nil, nil, {"--keyspaces", "unused"}, nil} {
			bed.must(append([]string{"backup", file, "--addr", old}, flags...)...)
		}
		pattern := file + backup.KeptInfix + "*"
		if kept, _ := filepath.Glob(pattern); len(kept) > 0 {
			t.Fatalf("an ordinary backup has kept %v", kept)
		}
		bed.must("wait", "--addr", rebuilt)
		r := bed.command("backup", file, "--addr", rebuilt).run()
		bed.must("backup", file, "--addr", rebuilt) // must keep nothing more
		kept, _ := filepath.Glob(pattern)
		if r.code != codeOK || len(kept) != 1 || !strings.Contains(r.stderr, filepath.Base(kept[0])) {
			t.Fatalf("got %+v and the files %v, want a warning that names one kept file", r, kept)
		}
		bed.must("restore", kept[0], "--addr", rebuilt)
		if got := strings.TrimSpace(bed.must("get", "config/color", "--addr", rebuilt)); got != "blue" {
			t.Errorf("restored %q, want blue", got)
		}
	})
}
