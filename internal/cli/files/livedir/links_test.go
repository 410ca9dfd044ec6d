//go:build linux || darwin

package livedir

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, dir string) *Dir {
	t.Helper()
	t.Cleanup(durable.Mount(dir, func() error { return nil }, nil))
	d, err := Open(dir, "ks/name", Options{})
	must(t, err)
	t.Cleanup(d.Close)
	return d
}

// build writes a tree in which every file contains the ID.
func build(d *Dir, id string, paths ...string) error {
	var index plan.Index
	chunks := make(plan.Chunks)
	for _, p := range paths {
		index.Files = append(index.Files, plan.File{Path: p, Chunks: chunks.Add([]byte(id))})
	}
	return d.Build(id, index, chunks, Contents{})
}

// visible returns what a program reads in dir, and the links that dangle.
func visible(dir string) (files map[string]string, dangling []string) {
	files = make(map[string]string)
	var walk func(string)
	walk = func(sub string) {
		entries, _ := os.ReadDir(filepath.Join(dir, sub))
		for _, e := range entries {
			name := filepath.Join(sub, e.Name())
			if info, err := os.Stat(filepath.Join(dir, name)); err != nil {
				dangling = append(dangling, name)
			} else if !info.IsDir() {
				data, _ := os.ReadFile(filepath.Join(dir, name))
				files[name] = string(data)
			} else if name != plan.StateDir {
				walk(name)
			}
		}
	}
	walk(".")
	return files, dangling
}

func writeForeign(t *testing.T, dir string, names ...string) {
	for _, name := range names {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		must(t, os.WriteFile(filepath.Join(dir, name), []byte("foreign"), 0o644))
	}
}

// TestCrashAtEveryStep switches between trees that add, remove and change files, and turn a
// file into a directory and back. It stops the switch at each step in turn, and returns.
func TestCrashAtEveryStep(t *testing.T) {
	trees := map[string][]string{
		"":  nil,
		"a": {"both", "gone/deep/file", "shared/a", "to-dir", "to-file/x/y"},
		"b": {"both", "new/file", "shared/b", "to-dir/x/y", "to-file"},
	}
	want := func(id string) map[string]string {
		files := map[string]string{"local": "foreign", "shared/local": "foreign"}
		for _, p := range trees[id] {
			files[p] = id
		}
		return files
	}
	for _, ids := range [][2]string{{"", "a"}, {"a", "b"}, {"a", ""}} {
		from, to := ids[0], ids[1]
		for crashAt, finished := 1, false; !finished; crashAt++ {
			dir := t.TempDir()
			writeForeign(t, dir, "local", "shared/local")
			d := open(t, dir)
			apply := func(id string) error {
				if id != "" {
					if err := build(d, id, trees[id]...); err != nil {
						return err
					}
					if _, err := d.Candidate(id); err != nil {
						return err
					}
				}
				return d.Switch(id)
			}
			settled := func(id string) {
				t.Helper()
				if got, dangling := visible(dir); !maps.Equal(got, want(id)) || dangling != nil {
					t.Fatalf("%q to %q, crash at %d: got %v and the dangling links %v, want %q", from, to, crashAt, got, dangling, id)
				}
			}
			must(t, apply(from))
			must(t, d.Save(State{Format: stateFormat, Source: "ks/name", Live: plan.Push{ID: from}}))
			step := 0
			d.opts.BeforeStep = func() {
				if step++; step >= crashAt {
					if got, _ := visible(dir); !maps.Equal(got, want(from)) && !maps.Equal(got, want(to)) {
						t.Errorf("%q to %q, crash at %d: step %d shows %v", from, to, crashAt, step, got)
					}
				}
				if step == crashAt {
					runtime.Goexit()
				}
			}
			done := make(chan struct{})
			go func() {
				defer close(done)
				if err := apply(to); err != nil {
					t.Error(err)
				}
				finished = true
			}()
			<-done
			if finished {
				crashAt = -1
				settled(to)
			}
			must(t, d.Switch(from))
			must(t, d.Prune())
			settled(from)
			d.opts.BeforeStep = nil
			must(t, apply(to))
			settled(to)
			d.Close()
		}
	}
}

func TestForeignEntriesAreNeverReplaced(t *testing.T) {
	for foreign, pushed := range map[string]string{"a": "a", "b": "b/file", "c/file": "c"} {
		dir := t.TempDir()
		writeForeign(t, dir, foreign)
		d := open(t, dir)
		must(t, build(d, "p", pushed))
		_, candidateErr := d.Candidate("p")
		if err := d.Switch("p"); candidateErr == nil || err == nil || !strings.Contains(err.Error(), "is in the way") {
			t.Errorf("%s over %s: got %v and %v", pushed, foreign, candidateErr, err)
		}
		if got, _ := visible(dir); !maps.Equal(got, map[string]string{foreign: "foreign"}) {
			t.Errorf("%s over %s: got %v", pushed, foreign, got)
		}
	}
}

func TestOnlyOwnDirectoriesAreRemoved(t *testing.T) {
	dir := t.TempDir()
	must(t, os.Mkdir(filepath.Join(dir, "theirs"), 0o755))
	d := open(t, dir)
	must(t, build(d, "p", "ours/file", "theirs/ours/file"))
	must(t, d.Switch("p"))
	must(t, d.Switch(""))
	for name, want := range map[string]bool{"theirs": true, "theirs/ours": false, "ours": false} {
		if _, err := os.Stat(filepath.Join(dir, name)); (err == nil) != want {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestForeignLinkIsNotFollowed(t *testing.T) {
	dir, outside := t.TempDir(), t.TempDir()
	must(t, os.Symlink(outside, filepath.Join(dir, "sub")))
	d := open(t, dir)
	must(t, build(d, "p", "sub/file"))
	err := d.Switch("p")
	if entries, _ := os.ReadDir(outside); err == nil || len(entries) > 0 {
		t.Errorf("got %v, and %v outside", err, entries)
	}
}

func TestCandidateHasTheForeignFiles(t *testing.T) {
	dir := t.TempDir()
	writeForeign(t, dir, "local", "other/x", "sub/local")
	d := open(t, dir)
	must(t, build(d, "p", "sub/file"))
	candidate, err := d.Candidate("p")
	must(t, err)
	before, _ := visible(dir)
	got, _ := visible(candidate)
	must(t, d.Switch("p"))
	if after, _ := visible(dir); !maps.Equal(got, after) || len(before) != 3 || len(after) != 4 {
		t.Errorf("before %v, candidate %v, after %v", before, got, after)
	}
}

func TestOpenRefuses(t *testing.T) {
	dir := t.TempDir()
	d := open(t, dir)
	refused := func(source, want string) {
		t.Helper()
		if _, err := Open(dir, source, Options{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	must(t, d.Save(State{Format: stateFormat, Source: "ks/name", Live: plan.Push{ID: "p"}}))
	refused("ks/name", "another process")
	d.Close()
	refused("ks/other", "a copy of ks/name")
	must(t, os.WriteFile(filepath.Join(dir, plan.StateDir, statePath), []byte(`{"format":2}`), 0o644))
	refused("ks/name", "upgrade meshkv")
	must(t, os.WriteFile(filepath.Join(dir, plan.StateDir, statePath), []byte(`{"form`), 0o644))
	refused("ks/name", "is damaged")
}

// TestStateIsFrozen fails if State changes. Such a change needs a new stateFormat.
func TestStateIsFrozen(t *testing.T) {
	got := []string{fmt.Sprint(stateFormat)}
	for f := range reflect.TypeFor[State]().Fields() {
		got = append(got, strings.Split(f.Tag.Get("json"), ",")[0])
	}
	if want := strings.Fields("1 format source host live fallback switching"); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
