package commands

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/repair"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// exportText returns an export of a keyspace with a valid trailer. Each change is a
// line of JSON.
func exportText(keyspace string, changes ...string) string {
	text := fmt.Sprintf(`{"format":"meshkv-export/1","keyspace":%q,"node":"","at":"0001-01-01T00:00:00Z"}`+"\n", keyspace)
	keys := make(map[string]bool)
	for _, change := range changes {
		var line struct {
			Key    string
			KeyB64 string `json:"key_b64"`
		}
		if err := json.Unmarshal([]byte(change), &line); err != nil {
			panic(err)
		}
		keys[line.Key+line.KeyB64] = true
		text += change + "\n"
	}
	return text + fmt.Sprintf(`{"end":{"keys":%d,"sha256":"%x"}}`+"\n", len(keys), sha256.Sum256([]byte(text)))
}

// A truncated, modified or duplicated export is rejected before the node is contacted.
func TestF11DamagedExportIsRefused(t *testing.T) {
	text := exportText("net",
		`{"verb":"put","key":"a","value":"1"}`,
		`{"verb":"set-add","key_b64":"Yv8=","path":["x"]}`,
		`{"verb":"set-add","key_b64":"Yv8=","path":["y"]}`,
	)
	runTestbed(t, func(t *testing.T, bed *testbed) {
		addr := bed.newAgent("host-1").start().http
		if got := bed.must("import", "net", writeFile(t, text), "-o", "raw", "--addr", addr); got != "2\n" {
			t.Fatalf("the undamaged export: imported %q keys, want 2", got)
		}
	})
	damaged := map[string]string{"twice": text + text, "empty": "", "another file": "hello\n", "of a later version": strings.Replace(text, "export/1", "export/2", 1)}
	damaged["another key count"] = strings.Replace(text, `"keys":2`, `"keys":3`, 1) // the checksum does not cover it
	for i := 0; i < len(text)-1; i += tier.Short(7, 1) {                            // an export that lacks only its final newline is valid
		damaged[fmt.Sprintf("%d bytes", i)] = text[:i]
		damaged[fmt.Sprintf("another byte %d", i)] = text[:i] + string(text[i]^1) + text[i+1:]
	}
	lines := strings.SplitAfter(text, "\n")
	for i := range len(lines) - 1 {
		damaged[fmt.Sprintf("without line %d", i+1)] = strings.Join(slices.Delete(slices.Clone(lines), i, i+1), "")
	}
	dir := t.TempDir()
	for name, text := range damaged {
		file := filepath.Join(dir, "export")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, command := range [][]string{{"import"}, {"keyspace", "rollback"}} {
			r := fakeRun(t, &fakeNode{}, "", append(command, "net", file)...) // fakeNode would panic if it were called
			if r.code != codeError || !strings.Contains(r.stderr, "nothing was changed") || strings.Count(r.stderr, "\n") != 1 {
				t.Errorf("%s, %v: %+v", name, command, r)
			}
		}
	}
}

// Exporting a keyspace and importing it into another one preserves its contents.
func TestExportAndImport(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		agent := bed.newAgent("host-1").start()
		ctx, c := agent.connect()
		ks, err := c.Keyspace(ctx, "net")
		if err != nil {
			t.Fatal(err)
		}
		entries := badEntries()
		for key, value := range entries {
			if _, err := ks.Put(ctx, key, []byte(value), nil); err != nil {
				t.Fatal(err)
			}
		}
		many := make([]string, 3000) // more elements than fit in one update
		for i := range many {
			many[i] = fmt.Sprintf("element %04d", i)
		}
		for part := range slices.Chunk(many, 1000) {
			if _, err := client.SetOf(ks, "types/set").Add(ctx, part...); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := ks.Put(ctx, "lease", []byte("1"), &client.PutOptions{TTL: time.Hour}); err != nil {
			t.Fatal(err)
		}
		run := func(args ...string) result { return bed.meshkv(append(args, "--addr", agent.http)...) }
		r := run("export", "net")
		if want := fmt.Sprintf("net: %d keys\n", len(entries)+2); r.code != 0 || r.stderr != want {
			t.Fatalf("export: code %d, %q, want %q", r.code, r.stderr, want)
		}
		file := writeFile(t, r.stdout)
		var done struct {
			repair.Counts
			DryRun bool `json:"dry_run"`
		}
		counts := func(args ...string) repair.Counts {
			t.Helper()
			if err := json.Unmarshal([]byte(bed.must(append(args, "-o", "json", "--addr", agent.http)...)), &done); err != nil {
				t.Fatal(err)
			}
			return done.Counts
		}
		all := len(entries) + 2
		if got := counts("import", "copy", file, "--dry-run"); got != (repair.Counts{Put: all}) || !done.DryRun {
			t.Errorf("dry run: %+v", done)
		}
		if r := run("export", "copy"); r.code != codeNotFound || r.stdout != "" {
			t.Errorf("after a dry run there is a keyspace: %+v", r)
		}
		if got := counts("import", "copy", file); got != (repair.Counts{Put: all}) {
			t.Errorf("import: %+v", got)
		}
		if got := counts("import", "copy", file); got != (repair.Counts{Equal: all}) {
			t.Errorf("again: %+v", got)
		}
		copied, err := c.Keyspace(ctx, "copy")
		if err != nil {
			t.Fatal(err)
		}
		for key, value := range entries {
			if e, err := copied.Get(ctx, key, nil); err != nil || string(e.Value) != value || !e.Expires.IsZero() {
				t.Errorf("%s: %v, %d bytes", shortKey(key), err, len(e.Value))
			}
		}
		if n, err := client.SetOf(copied, "types/set").Len(ctx); n != len(many) || err != nil {
			t.Errorf("set: %d elements, %v", n, err)
		}
		if e, err := copied.Get(ctx, "lease", nil); err != nil || time.Until(e.Expires) > time.Hour || time.Until(e.Expires) < 50*time.Minute {
			t.Errorf("lease: %+v, %v", e, err)
		}

		if _, err := ks.Put(ctx, "mine", []byte("1"), &client.PutOptions{Ephemeral: true}); err != nil {
			t.Fatal(err)
		}
		if r := run("export", "net"); r.code != 0 || !strings.HasSuffix(r.stderr, "; skipped in 1 key: ephemeral values\n") {
			t.Errorf("export with an ephemeral key: code %d, %s", r.code, r.stderr)
		} else if got := counts("import", "check", writeFile(t, r.stdout), "--dry-run"); got != (repair.Counts{Put: all}) {
			t.Errorf("import of an export with an ephemeral key: %+v", got)
		}
		if _, err := client.LogOf(ks, "types/log").Append(ctx, []byte("1")); err != nil {
			t.Fatal(err)
		}
		if r := run("export", "net"); r.code != codeError || !strings.Contains(r.stderr, "net/types/log is a log") {
			t.Errorf("export of a key that cannot be imported: code %d, %s", r.code, r.stderr)
		} else if r := run("import", "check", writeFile(t, r.stdout), "--dry-run"); !strings.Contains(r.stderr, "is truncated") {
			t.Error("a failed export has a valid trailer")
		}
		if r := run("export", "net", "--partial"); r.code != 0 || !strings.Contains(r.stderr, "skipped in 2 keys:") {
			t.Errorf("partial export: code %d, %s", r.code, r.stderr)
		}
	})
}

// Bad data has replicated to all nodes. After a freeze and a rollback at one node, all
// nodes have the old data within 10 s and keep it, although a writer keeps retrying.
func TestF11Rollback(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		agents := bed.threeAgents()
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		var spaces []client.Keyspace
		for _, a := range agents {
			_, c := a.connect()
			ks, err := c.Keyspace(ctx, "net")
			if err != nil {
				t.Fatal(err)
			}
			spaces = append(spaces, ks)
		}
		on := func(a *testAgent, args ...string) result { return bed.meshkv(append(args, "--addr", a.http)...) }
		ok := func(a *testAgent, args ...string) string {
			t.Helper()
			return bed.must(append(args, "--addr", a.http)...)
		}
		// visible returns the lines of an export at one agent, without the header and the
		// trailer, which differ between agents.
		visible := func(a *testAgent) string {
			lines := strings.Split(ok(a, "export", "net"), "\n")
			return strings.Join(lines[1:len(lines)-2], "\n")
		}
		update := func(ks client.Keyspace, changes ...client.Change) {
			t.Helper()
			if _, err := ks.Update(ctx, changes, nil); err != nil {
				t.Fatal(err)
			}
		}
		var good, bad []client.Change
		for i := range 500 {
			key := fmt.Sprintf("node-%03d", i)
			good = append(good, client.Change{Verb: client.VerbPut, Key: key, Value: []byte("good")})
			bad = append(bad, client.Change{Verb: client.VerbPut, Key: key, Value: []byte("bad")})
		}
		update(spaces[0], append(good, client.Change{Verb: client.VerbCounterAdd, Key: "count", N: 5}, client.Change{Verb: client.VerbSetAdd, Key: "set", Path: []string{"x"}})...)
		ok(agents[0], "wait", "--synced", "net")
		old := visible(agents[0])
		file := writeFile(t, ok(agents[0], "export", "net"))

		update(spaces[2], append(bad[:400], client.Change{Verb: client.VerbDelete, Key: "node-499"}, client.Change{Verb: client.VerbPut, Key: "new", Value: []byte("bad")},
			client.Change{Verb: client.VerbCounterAdd, Key: "count", N: 1}, client.Change{Verb: client.VerbSetAdd, Key: "set", Path: []string{"bad"}})...)
		ok(agents[0], "wait", "--synced", "net")
		if r := on(agents[1], "keyspace", "rollback", "net", file); r.code != codeConflict || !strings.Contains(r.stderr, "keyspace freeze net") {
			t.Errorf("without a freeze: %+v", r)
		}
		if r := on(agents[1], "keyspace", "rollback", "other", file); r.code != codeUsage || !strings.Contains(r.stderr, "export of keyspace net") {
			t.Errorf("the export of another one: %+v", r)
		}

		start := time.Now()
		ok(agents[0], "keyspace", "freeze", "net")
		for i, a := range agents {
			nodetest.Await(t, "frozen at "+a.name, func() bool { _, err := spaces[i].Delete(ctx, "none", nil); return errors.Is(err, client.ErrFrozen) })
		}
		writing, stop := context.WithCancel(ctx)
		defer stop()
		refused := make(chan error, 1)
		go func() { // a writer that keeps retrying
			err := client.ErrFrozen
			for writing.Err() == nil && errors.Is(err, client.ErrFrozen) {
				time.Sleep(time.Millisecond)
				_, err = spaces[2].Put(ctx, "node-000", []byte("bad"), nil)
			}
			refused <- err
		}()
		if out := ok(agents[1], "keyspace", "rollback", "net", file, "--dry-run"); out != "net: 403 would be put, 1 deleted, 99 equal\n" {
			t.Errorf("dry run: %s", out)
		}
		if out := ok(agents[1], "keyspace", "rollback", "net", file); out != "net: 403 put, 1 deleted, 99 equal\n" {
			t.Errorf("rollback: %s", out)
		}
		for i, a := range agents {
			nodetest.Await(t, "the old state at "+a.name, func() bool { return visible(agents[i]) == old })
		}
		if took := time.Since(start); took > 10*time.Second {
			t.Errorf("all nodes had the old state after %v", took)
		} else {
			t.Logf("all nodes had the old state %v after the freeze", took)
		}
		ok(agents[0], "wait", "--synced", "net") // wait until no writes are in flight
		stop()
		if err := <-refused; !errors.Is(err, client.ErrFrozen) {
			t.Errorf("a writer meanwhile: %v", err)
		}
		for i, a := range agents {
			if visible(agents[i]) != old {
				t.Errorf("%s did not keep the old state", a.name)
			}
		}
		if out := ok(agents[2], "keyspace", "rollback", "net", file, "-o", "raw"); out != "0\n" {
			t.Errorf("a second rollback changed %s", out)
		}
		ok(agents[1], "keyspace", "thaw", "net")
		ok(agents[1], "put", "net/node-000", "new")
	})
}

// "export --all" writes all keyspaces to one file, and "import --all" recreates them on
// another node.
func TestExportOfAllKeyspaces(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		old, fresh := bed.startServer("host-1"), bed.startServer("host-2")
		bed.must("keyspace", "create", "locks", "--mode", "strong", "--addr", old.http)
		bed.must("put", "locks/a", "1", "--addr", old.http)
		bed.must("put", "net/a", "2", "--addr", old.http)
		bed.must("put", "net/mine", "3", "--ephemeral", "--addr", old.http)
		bed.must("put", "zone/a", "4", "--addr", old.http)
		bed.must("keyspace", "set", "net", "--max-value", "4KiB", "--addr", old.http)
		file := writeFile(t, bed.must("export", "--all", "--addr", old.http))

		if r := bed.meshkv("import", "--all", file, "--dry-run", "--addr", fresh.http); r.code != 0 || !strings.Contains(r.stdout, "locks: 1 would be put") {
			t.Errorf("dry run: %+v", r)
		}
		if got := bed.must("import", "--all", file, "--addr", fresh.http); got != "locks: 1 put, 0 deleted, 0 equal\nnet: 1 put, 0 deleted, 0 equal\nzone: 1 put, 0 deleted, 0 equal\n" {
			t.Errorf("import: %s", got)
		}
		if got := bed.must("import", "--all", file, "-o", "raw", "--addr", fresh.http); got != "0\n0\n0\n" {
			t.Errorf("again: %s", got)
		}
		if got := bed.must("keyspace", "ls", "-o", "json", "--addr", fresh.http); !strings.Contains(got, `"name":"locks","mode":"strong"`) || !strings.Contains(got, `"max_value":4096`) {
			t.Errorf("keyspaces: %s", got)
		}
		if got := bed.must("import", "zone", file, "--addr", fresh.http); got != "zone: 0 put, 0 deleted, 1 equal\n" {
			t.Errorf("one of them: %s", got)
		}
		if r := bed.meshkv("import", "copy", file, "--addr", fresh.http); r.code != codeUsage || !strings.Contains(r.stderr, "3 keyspaces, but not copy") {
			t.Errorf("a keyspace that is not in the file: %+v", r)
		}
	})
}

func TestExportCSV(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		addr := "--addr=" + bed.newAgent("host-1").start().http
		for key, value := range map[string]string{
			"=key": "plain", "a": "=1+1", "b": " @SUM(A1)", "c": "-5", "d": "-5+A1", "e": "say \"hi\",\nthen go", "f": "", "g": "\tx", "h": "+49 30",
		} {
			bed.must("put", addr, "--", "sheet/"+key, value)
		}
		const want = "key,value,expires\n'=key,plain,\na,'=1+1,\nb,' @SUM(A1),\nc,-5,\nd,'-5+A1,\ne,\"say \"\"hi\"\",\nthen go\",\nf,,\ng,'\tx,\nh,'+49 30,\n"
		export := []string{"export", "sheet", "--format", "csv", addr}
		if r := bed.meshkv(export...); r.stdout != want || !strings.Contains(r.stderr, "before 6 cells") {
			t.Errorf("got %+v\nwant %q", r, want)
		}

		bed.must("put", "sheet/binary", "\xff", addr)
		bed.meshkv(export...).expect(t, codeError, "sheet/binary is binary data", "--partial")
		bed.must("counter", "add", "sheet/count", addr)
		bed.meshkv(append(export, "--partial")...).expect(t, codeOK, want, "skipped 2 keys")
		bed.meshkv("export", "missing", "--format", "csv", addr).expect(t, codeNotFound)
		bed.meshkv("export", "--all", "--format", "csv", addr).expect(t, codeUsage)
		bed.meshkv("export", "sheet", "--format", "xlsx", addr).expect(t, codeUsage)

		bed.must("put", "leases/a", "x, y", "--ttl", "1h", addr)
		file := writeFile(t, bed.must("export", "leases", "--format", "csv", addr))
		bed.meshkv("import", "leases", file, "--format", "csv", addr).expect(t, codeOK, "0 put, 0 deleted, 1 equal")
	})
}
