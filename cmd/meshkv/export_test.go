package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/nodetest"
)

// exported writes an export of keys to a file.
func exported(t testing.TB, keyspace string, keys ...keyState) string {
	t.Helper()
	var b bytes.Buffer
	w, err := newExportWriter(&b, exportHead{Format: exportFormat, Keyspace: keyspace})
	if err != nil {
		t.Fatal(err)
	}
	for i := range keys {
		if err := w.add(&keys[i]); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.close(); err != nil {
		t.Fatal(err)
	}
	return writeFile(t, b.String())
}

// openExport opens a file that has one keyspace.
func openExport(name string) (*exportFile, error) {
	e, err := newApp(nil, nil, nil, nil).openExports(name, false)
	if err != nil {
		return nil, err
	}
	return e.parts[0], nil
}

func putAgain(key string, changes ...client.Change) keyState {
	k := keyState{key: key, kind: kindOf(changes[0].Verb)}
	for _, c := range changes {
		k.add(c, time.Time{}, false)
	}
	return k
}

// Whatever was cut off, changed or put behind: the node is not even asked.
func TestF11DamagedExportIsRefused(t *testing.T) {
	whole, err := os.ReadFile(exported(t, "net",
		putAgain("a", client.Change{Verb: client.VerbPut, Value: []byte("1")}),
		putAgain("b\xff", client.Change{Verb: client.VerbSetAdd, Path: []string{"x"}}, client.Change{Verb: client.VerbSetAdd, Path: []string{"y"}}),
	))
	if err != nil {
		t.Fatal(err)
	}
	f, err := openExport(writeFile(t, string(whole)))
	if err != nil || f.end.Keys != 2 {
		t.Fatalf("whole: %+v, %v", f, err)
	}
	f.f.Close()
	text := string(whole)
	damaged := map[string]string{"twice": text + text, "empty": "", "another file": "hello\n", "of a later version": strings.Replace(text, "export/1", "export/2", 1)}
	for i := range len(text) - 1 { // without its last line end it is whole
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
			r := fakeRun(t, &fakeNode{}, "", append(command, "net", file)...) // it would panic
			if r.code != codeError || !strings.Contains(r.stderr, "nothing was changed") || strings.Count(r.stderr, "\n") != 1 {
				t.Errorf("%s, %v: %+v", name, command, r)
			}
		}
	}
}

// drawKey is a key of any type that an export has, or none.
func drawKey(t *rapid.T, key string) (k keyState) {
	kinds := []client.Type{"none", client.TypeRegister, client.TypeCounter, client.TypeSet, client.TypeMap, client.TypeFlag, client.TypeInverseFlag}
	value := func(name string) []byte { return []byte(rapid.SampledFrom([]string{"", "1", "\xff"}).Draw(t, name)) }
	some := rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"a", "b", "\xff"}), 1, 3, rapid.ID)
	k = keyState{key: key, kind: rapid.SampledFrom(kinds).Draw(t, key)}
	add := func(c client.Change) { k.add(c, time.Time{}, false) }
	switch k.kind {
	case client.TypeRegister:
		add(client.Change{Verb: client.VerbPut, Value: value("value")})
	case client.TypeCounter:
		add(client.Change{Verb: client.VerbCounterAdd, N: rapid.Int64Range(-1, 1).Draw(t, "n")})
	case client.TypeFlag, client.TypeInverseFlag:
		add(client.Change{Verb: client.FlagVerb(k.kind == client.TypeInverseFlag, rapid.Bool().Draw(t, "enabled"))})
	case client.TypeSet:
		for _, e := range slices.Sorted(slices.Values(some.Draw(t, "elements"))) {
			add(client.Change{Verb: client.VerbSetAdd, Path: []string{e}})
		}
	case client.TypeMap:
		for _, f := range slices.Sorted(slices.Values(some.Draw(t, "fields"))) {
			if rapid.Bool().Draw(t, "nested") {
				add(client.Change{Verb: client.VerbMapPut, Path: []string{f, "in"}, Value: value("inner")})
			} else {
				add(client.Change{Verb: client.VerbMapPut, Path: []string{f}, Value: value("field")})
			}
		}
	}
	return k
}

// Whatever a keyspace has, it becomes what the file says, and a second time there is nothing to do; an import leaves
// other keys.
func TestMergingMakesWhatTheFileSays(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		ctx, c := bed.newAgent("host-1").start().connect()
		ks, err := c.Keyspace(ctx, "net")
		if err != nil {
			t.Fatal(err)
		}
		a := newApp(nil, &bytes.Buffer{}, &bytes.Buffer{}, nil)
		merge := func(t *rapid.T, file string, exact bool) merged {
			f, err := openExport(file)
			if err != nil {
				t.Fatal(err)
			}
			defer f.f.Close()
			m := merging{target: &target{node: c, ks: ks}, file: f, exact: exact}
			if err := m.run(ctx, a); err != nil {
				t.Fatal(err)
			}
			return m.merged
		}
		show := func(keys map[string]keyState) string {
			var b strings.Builder
			for _, key := range slices.Sorted(maps.Keys(keys)) {
				for _, p := range keys[key].parts {
					if err := writeJSON(&b, p.line()); err != nil {
						t.Fatal(err)
					}
				}
			}
			return b.String()
		}
		// The wrapper keeps rapid from calling t.Deadline, which a bubble does not allow.
		rapid.Check(struct{ rapid.TB }{t}, func(rt *rapid.T) {
			draw := func(name string) (map[string]keyState, string) {
				keys, all := make(map[string]keyState), []keyState{}
				for _, key := range []string{"a", "b", "c"} {
					if k := drawKey(rt, key); len(k.parts) > 0 {
						keys[key], all = k, append(all, k)
					}
				}
				return keys, exported(t, "net", all...)
			}
			check := func(what string, want map[string]keyState) {
				got := make(map[string]keyState)
				for k, err := range presentKeys(ctx, ks, nil) {
					if err != nil {
						rt.Fatal(err)
					}
					got[k.key] = k
				}
				if g, w := show(got), show(want); g != w {
					rt.Fatalf("%s: got\n%swant\n%s", what, g, w)
				}
			}
			before, first := draw("before")
			merge(rt, first, true)
			check("before", before)
			after, second := draw("after")
			exact := rapid.Bool().Draw(rt, "exact")
			merge(rt, second, exact)
			if !exact {
				for key, k := range before {
					if _, ok := after[key]; !ok {
						after[key] = k
					}
				}
			}
			check("after", after)
			if again := merge(rt, second, exact); again.Put+again.Deleted > 0 {
				rt.Fatalf("a second time: %+v", again)
			}
		})
	})
}

// What an export has goes into another keyspace and comes out alike.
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
		many := make([]string, 3000) // more than an update takes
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
			merged
			DryRun bool `json:"dry_run"`
		}
		counts := func(args ...string) merged {
			t.Helper()
			if err := json.Unmarshal([]byte(bed.must(append(args, "-o", "json", "--addr", agent.http)...)), &done); err != nil {
				t.Fatal(err)
			}
			return done.merged
		}
		all := len(entries) + 2
		if got := counts("import", "copy", file, "--dry-run"); got != (merged{Put: all}) || !done.DryRun {
			t.Errorf("dry run: %+v", done)
		}
		if r := run("export", "copy"); r.code != codeNotFound || r.stdout != "" {
			t.Errorf("after a dry run there is a keyspace: %+v", r)
		}
		if got := counts("import", "copy", file); got != (merged{Put: all}) {
			t.Errorf("import: %+v", got)
		}
		if got := counts("import", "copy", file); got != (merged{Equal: all}) {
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
		if r := run("export", "net"); r.code != 0 || !strings.HasSuffix(r.stderr, "; left out of 1: what is bound to the life of a node\n") {
			t.Errorf("export with an ephemeral key: code %d, %s", r.code, r.stderr)
		} else if f, err := openExport(writeFile(t, r.stdout)); err != nil || f.end.Keys != len(entries)+2 {
			t.Errorf("export with an ephemeral key: %v, %+v", err, f)
		}
		if _, err := client.LogOf(ks, "types/log").Append(ctx, []byte("1")); err != nil {
			t.Fatal(err)
		}
		if r := run("export", "net"); r.code != codeError || !strings.Contains(r.stderr, "net/types/log is a log") {
			t.Errorf("export of what cannot be put again: code %d, %s", r.code, r.stderr)
		} else if _, err := openExport(writeFile(t, r.stdout)); err == nil {
			t.Error("an export that failed is whole")
		}
		if r := run("export", "net", "--partial"); r.code != 0 || !strings.Contains(r.stderr, "left out of 2:") {
			t.Errorf("partial export: code %d, %s", r.code, r.stderr)
		}
	})
}

// A bad state spreads to all nodes. Frozen and rolled back at one of them, all have the old one within 10 s and keep it, while
// a writer goes on trying.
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
		on := func(a *agent, args ...string) result { return bed.meshkv(append(args, "--addr", a.http)...) }
		ok := func(a *agent, args ...string) string {
			t.Helper()
			return bed.must(append(args, "--addr", a.http)...)
		}
		shown := func(ks client.Keyspace) string {
			var b strings.Builder
			for k, err := range presentKeys(ctx, ks, nil) {
				if err != nil {
					t.Fatal(err)
				}
				for _, p := range k.parts {
					if err := writeJSON(&b, p.line()); err != nil {
						t.Fatal(err)
					}
				}
			}
			return b.String()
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
		old := shown(spaces[0])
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

		begin := time.Now()
		ok(agents[0], "keyspace", "freeze", "net")
		for i, a := range agents {
			nodetest.Await(t, "frozen at "+a.name, func() bool { _, err := spaces[i].Delete(ctx, "none", nil); return errors.Is(err, client.ErrFrozen) })
		}
		writing, stop := context.WithCancel(ctx)
		defer stop()
		refused := make(chan error, 1)
		go func() { // a writer that does not give up
			err := client.ErrFrozen
			for writing.Err() == nil && errors.Is(err, client.ErrFrozen) {
				time.Sleep(time.Millisecond)
				_, err = spaces[2].Put(ctx, "node-000", []byte("bad"), nil)
			}
			refused <- err
		}()
		if out := ok(agents[1], "keyspace", "rollback", "net", file, "--dry-run"); out != "net: would be 403 put, 1 deleted, 99 equal\n" {
			t.Errorf("dry run: %s", out)
		}
		if out := ok(agents[1], "keyspace", "rollback", "net", file); out != "net: 403 put, 1 deleted, 99 equal\n" {
			t.Errorf("rollback: %s", out)
		}
		for i, a := range agents {
			nodetest.Await(t, "the old state at "+a.name, func() bool { return shown(spaces[i]) == old })
		}
		if took := time.Since(begin); took > 10*time.Second {
			t.Errorf("all nodes had the old state after %v", took)
		} else {
			t.Logf("all nodes had the old state %v after the freeze", took)
		}
		ok(agents[0], "wait", "--synced", "net") // nothing is on its way any more
		stop()
		if err := <-refused; !errors.Is(err, client.ErrFrozen) {
			t.Errorf("a writer meanwhile: %v", err)
		}
		for i, a := range agents {
			if shown(spaces[i]) != old {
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
