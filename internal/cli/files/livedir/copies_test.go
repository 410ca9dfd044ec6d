//go:build linux || darwin

package livedir

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// A picture maps paths to "MODE CONTENTS", or to "-> TARGET" for a link. No other user may ever
// read contents that begin with "secret".
type picture map[string]string

func parse(text string) (mode fs.FileMode, rest string, isLink bool) {
	head, rest, _ := strings.Cut(text, " ")
	n, err := strconv.ParseUint(head, 8, 32)
	return fs.FileMode(n), rest, err != nil
}

// A bed is a directory and its state.
type bed struct {
	t        *testing.T
	top, dir string
	onStep   func()
	*Dir
}

func newBed(t *testing.T, host picture) *bed {
	b := &bed{t: t, top: t.TempDir(), onStep: func() {}}
	b.dir = filepath.Join(b.top, "dir")
	must(t, errors.Join(os.Mkdir(b.dir, 0o755), os.Chmod(b.dir, 0o755), os.Chmod(b.top, 0o755)))
	t.Cleanup(durable.Mount(b.top, func() error { return nil }, nil))
	t.Cleanup(b.stop)
	b.write(host)
	return b
}

func (b *bed) write(p picture) {
	for name, text := range p {
		name = filepath.Join(b.dir, name)
		must(b.t, os.MkdirAll(filepath.Dir(name), 0o755))
		if mode, rest, isLink := parse(text); isLink {
			must(b.t, os.Symlink(rest, name))
		} else {
			must(b.t, errors.Join(os.WriteFile(name, []byte(rest), mode), os.Chmod(name, mode)))
		}
	}
}

func (b *bed) stop() {
	if b.Dir != nil {
		b.Close()
	}
	b.Dir = nil
}

// start opens the directory and returns to the live push, as sync does.
func (b *bed) start(copies bool) (err error) {
	b.stop()
	if b.Dir, err = Open(b.dir, "ks/name", Options{Copy: copies, StateDir: filepath.Join(b.top, "state"), BeforeStep: func() { b.onStep() }}); err != nil {
		return err
	}
	return errors.Join(b.Switch(b.state.Live.ID), b.commit(b.state.Live.ID))
}

func (b *bed) commit(id string) error {
	state := b.State()
	state.Live.ID, state.Switching = id, false
	return errors.Join(b.Save(state), b.Prune())
}

// stage builds a push, and returns its candidate. A path that ends with a slash gives the mode of a directory.
func (b *bed) stage(id string, p picture) (string, error) {
	index, chunks := plan.Index{DirModes: make(map[string]plan.Mode)}, make(plan.Chunks)
	for _, name := range slices.Sorted(maps.Keys(p)) {
		mode, rest, isLink := parse(p[name])
		f := plan.File{Path: name}
		if dir, isDir := strings.CutSuffix(name, "/"); isDir {
			index.DirModes[dir] = plan.Mode(mode)
			continue
		} else if isLink {
			f.Link = rest
			mode, rest, f.LinkOnly = parse(p[path.Join(path.Dir(name), rest)])
		}
		f.Mode, f.Chunks = plan.Mode(mode), chunks.Add([]byte(rest))
		index.Files = append(index.Files, f)
	}
	if c, ok := b.layout.(*copies); ok && c.omissions.ID != id {
		b.SetOmissions(Omissions{ID: id})
	}
	if err := b.Build(id, index, chunks, b.Read(b.state.Live.ID)); err != nil {
		return "", err
	}
	return b.Candidate(id)
}

func (b *bed) apply(id string, p picture) error {
	candidate, err := b.stage(id, p)
	if err != nil {
		return err
	}
	checked, _ := visible(candidate)
	state := b.State()
	state.Switching = true
	if err := errors.Join(b.Save(state), b.Switch(id)); err != nil {
		return err
	}
	if got, _ := visible(b.dir); !maps.Equal(got, checked) {
		b.t.Errorf("the check saw %v, but the directory has %v", checked, got)
	}
	return b.commit(id)
}

// snapshot describes all files and links below dir. With public, it omits what other users cannot read.
func snapshot(dir string, public bool) picture {
	p := make(picture)
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		name := filepath.Join(dir, e.Name())
		info, _ := e.Info()
		switch {
		case e.Type() == fs.ModeSymlink:
			target, _ := os.Readlink(name)
			p[e.Name()] = "-> " + target
		case public && info.Mode()&0o055 == 0:
		case e.IsDir():
			for sub, text := range snapshot(name, public) {
				p[e.Name()+"/"+sub] = text
			}
		default:
			data, _ := os.ReadFile(name)
			p[e.Name()] = fmt.Sprintf("%o %s", uint32(info.Mode()), data)
		}
	}
	return p
}

func merge(layers ...picture) picture {
	all := make(picture)
	for _, p := range layers {
		maps.Copy(all, p)
	}
	maps.DeleteFunc(all, func(name, _ string) bool { return strings.HasSuffix(name, "/") })
	return all
}

func (b *bed) want(layers ...picture) {
	b.t.Helper()
	if got, want := snapshot(b.dir, false), merge(layers...); !maps.Equal(got, want) {
		b.t.Fatalf("got %q, want %q", got, want)
	}
}

func (b *bed) checkSecrets() {
	for name, text := range snapshot(b.top, true) {
		if strings.Contains(text, " secret") {
			b.t.Errorf("other users can read %s: %s", name, text)
		}
	}
}

func wantError(t *testing.T, err error, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(fmt.Sprint(err), part) {
			t.Errorf("got %v, want %q", err, part)
		}
	}
}

func inBothLayouts(t *testing.T, test func(t *testing.T, b *bed)) {
	for _, layout := range []string{"links", "copies"} {
		t.Run(layout, func(t *testing.T) {
			b := newBed(t, nil)
			must(t, b.start(layout == "copies"))
			test(t, b)
		})
	}
}

func TestLinksIntoTheDirectoryLeadToTheCandidate(t *testing.T) {
	inBothLayouts(t, func(t *testing.T, b *bed) {
		must(t, b.apply("a", picture{"available/x": "644 old"}))
		must(t, os.Symlink("dir", b.top+"/alias"))
		b.write(picture{
			"enabled/relative": "-> ../available/x", "enabled/absolute": "-> " + b.dir + "/available/x", "enabled/deep/chain": "-> ../relative",
			"aliased": "-> " + b.top + "/alias/available/x", "whole": "-> available",
		})
		candidate, err := b.stage("b", picture{"available/x": "644 new"})
		must(t, err)
		if got, _ := visible(candidate); len(got) != 6 || strings.Contains(fmt.Sprint(got), "old") {
			t.Errorf("the check sees %v", got)
		}
	})
}

// A new inode at the path means that a watch on its directory has received an event.
func TestOnlyChangedPathsAreReplaced(t *testing.T) {
	inBothLayouts(t, func(t *testing.T, b *bed) {
		must(t, b.apply("a", picture{"changed": "644 1", "same": "644 1"}))
		before := make(map[string]fs.FileInfo)
		for _, name := range []string{"changed", "same"} {
			before[name], _ = os.Lstat(filepath.Join(b.dir, name))
		}
		must(t, b.apply("b", picture{"changed": "644 2", "same": "644 1"}))
		for name, old := range before {
			if now, _ := os.Lstat(filepath.Join(b.dir, name)); os.SameFile(old, now) != (name == "same") {
				t.Errorf("%s: the inode is the same: %v", name, os.SameFile(old, now))
			}
		}
	})
}

func TestRecreatedDirectoryKeepsItsMode(t *testing.T) {
	inBothLayouts(t, func(t *testing.T, b *bed) {
		must(t, os.Chmod(b.dir, 0o700))
		must(t, b.apply("a", picture{"key": "644 secret"}))
		b.onStep = b.checkSecrets
		must(t, errors.Join(os.RemoveAll(b.dir), b.Reopen(), b.apply("b", picture{"key": "644 secret"})))
		must(t, errors.Join(b.SaveMode(), os.RemoveAll(b.dir), b.start(b.opts.Copy), b.apply("c", picture{"key": "644 secret"})))
		if b.opts.Copy {
			must(t, errors.Join(os.RemoveAll(b.dir), os.Mkdir(b.dir, 0o755), b.start(true)))
			b.want(picture{"key": "644 secret"})
		}
	})
}

func TestConflictsAreListedTogether(t *testing.T) {
	inBothLayouts(t, func(t *testing.T, b *bed) {
		outside := t.TempDir()
		b.write(picture{"first/own": "644 1", "second": "-> " + outside})
		wantError(t, b.apply("a", picture{"first": "644 1", "second/x": "644 1"}), "first", "second")
		if err := b.Switch("a"); err == nil || len(snapshot(outside, false)) > 0 {
			t.Errorf("got %v, and %v outside", err, snapshot(outside, false))
		}
	})
}

func TestOnlyTheHostLinksOutOfTheDirectory(t *testing.T) {
	host := picture{"module": "-> ../outside", "file": "-> ../outside"}
	b := newBed(t, merge(host, picture{"../outside": "644 untouched"}))
	must(t, b.start(true))
	wantError(t, b.apply("a", picture{"up": "-> ../outside", "absolute": "-> " + b.top + "/outside"}), "up would be", "absolute would be")
	pushed := picture{"module": host["module"], "file": "644 new", "inward": "-> " + b.dir + "/file"}
	must(t, b.apply("b", pushed))
	b.want(pushed)
	if got := snapshot(b.top, false)["outside"]; got != "644 untouched" {
		t.Errorf("the file outside is %q", got)
	}
}

func TestModes(t *testing.T) {
	const key = "-----BEGIN PRIVATE KEY-----\n"
	for name, c := range map[string]struct{ host, pushes, contents, want string }{
		"new":                         {"", "640", "", "640"},
		"a new key from a checkout":   {"", "644", key, "600"},
		"private before its adoption": {"600", "600 644", "", "600"},
		"a key for a placeholder":     {"644", "644", key, "600"},
		"closed to the group":         {"600", "640", "", "600"},
		"narrowed":                    {"644", "600", "", "600"},
		"opened by the pusher":        {"", "600 644", "", "644"},
		"restricted by the host":      {"600", "644 644", "", "600"},
		"a key from a checkout":       {"", "600 644", key, "600"},
		"no mode for an adopted file": {"600", "0 0", "", "600"},
		"no mode for a pushed file":   {"", "640 0", "", "640"},
		"no mode for a new key":       {"", "0", key, "600"},
		"setuid":                      {fmt.Sprintf("%o", uint32(fs.ModeSetuid|0o755)), "755", "", "755"},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBed(t, nil)
			if c.host != "" {
				b.write(picture{"f": c.host + " original"})
			}
			must(t, b.start(true))
			var contents string
			for i, mode := range strings.Fields(c.pushes) {
				contents = fmt.Sprint(" ", c.contents, i)
				must(t, b.apply(fmt.Sprint(i), picture{"f": mode + contents}))
			}
			b.want(picture{"f": c.want + contents})
		})
	}
}

func TestDirectoryModes(t *testing.T) {
	for name, c := range map[string]struct {
		host   fs.FileMode
		pushes string
		want   fs.FileMode
	}{
		"narrowed":             {0, "777 755", 0o755},
		"opened":               {0, "755 775", 0o775},
		"adopted":              {0o775, "777 755", 0o775},
		"adopted, and private": {0o700, "755 775", 0o700},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBed(t, nil)
			dir := filepath.Join(b.dir, "d")
			if c.host != 0 {
				must(t, errors.Join(os.Mkdir(dir, 0o700), os.Chmod(dir, c.host)))
			}
			must(t, b.start(true))
			for i, mode := range strings.Fields(c.pushes) {
				must(t, b.apply(fmt.Sprint(i), picture{"d/": mode + " ", "d/f": "644 1"}))
			}
			info, err := os.Stat(dir)
			must(t, err)
			if got := info.Mode().Perm(); got != c.want {
				t.Errorf("got the mode %o, want %o", got, c.want)
			}
		})
	}
}

func TestRollbackRestoresAnAdoptedFileButRemovalDoesNot(t *testing.T) {
	host, first := picture{"x": "640 original"}, picture{"a": "644 1"}
	b := newBed(t, host)
	must(t, errors.Join(b.start(true), b.apply("a", first), b.apply("b", picture{"x": "640 pushed"}), b.apply("c", picture{"a": "644 2"})))
	b.want(picture{"a": "644 2"})
	_, err := b.stage("d", first)
	must(t, errors.Join(err, b.Switch("d")))
	b.want(host, first)
	must(t, b.Switch("c")) // its reload has failed
	b.want(picture{"a": "644 2"})
	must(t, b.apply("e", first))
	b.want(host, first)
}

func TestCopiesRefuse(t *testing.T) {
	b := newBed(t, nil)
	must(t, errors.Join(b.start(true), b.apply("a", picture{"key": "600 secret"})))
	for stateDir, want := range map[string]string{t.TempDir(): "another process", b.dir + "/state": "inside", "": "--copy-state"} {
		_, err := Open(b.dir, "ks/name", Options{Copy: true, StateDir: stateDir})
		wantError(t, err, want)
	}
	wantError(t, b.start(false), "every user could read key")
	b.want(picture{"key": "600 secret"})
	must(t, errors.Join(os.Chmod(b.dir, 0o700), b.start(false)))
}

func TestPushWithoutModesBringsBackAPrivateFile(t *testing.T) {
	b := newBed(t, nil)
	must(t, errors.Join(b.start(true), b.apply("a", picture{"x": "600 secret"}), b.apply("b", picture{"y": "644 1"}), b.apply("c", picture{"x": "0 secret"})))
	b.want(picture{"x": "600 secret"})
}

func TestErasureRestoresTheHostsOwnFile(t *testing.T) {
	host, rest := picture{"x": "600 secret"}, picture{"y": "644 1"}
	b := newBed(t, host)
	must(t, errors.Join(b.start(true), b.apply("a", picture{"x": "600 secret"})))
	must(t, b.erase("b", rest, "x"))
	b.want(host, rest)

	b = newBed(t, host) // a push has removed the file before the erasure
	must(t, errors.Join(b.start(true), b.apply("a", host), b.apply("b", rest)))
	must(t, b.erase("c", rest, "x"))
	b.want(host, rest)
}

func TestRestrictionsOfTheHostOutlastPushes(t *testing.T) {
	b := newBed(t, picture{"adopted": "600 0"})
	open := picture{"adopted": "644 1", "later": "644 1"}
	must(t, errors.Join(b.start(true), b.apply("a", open), os.Chmod(b.dir+"/later", 0o600)))
	must(t, errors.Join(b.apply("b", picture{"later": "600 2"}), b.apply("link", picture{"adopted": "-> open", "open": "644 1"}), b.start(true), b.apply("c", open)))
	b.want(picture{"adopted": "600 1", "later": "600 1"})
	must(t, errors.Join(os.Chmod(b.dir+"/later", 0o644), b.apply("d", picture{"later": "644 3"})))
	b.want(picture{"later": "644 3"})
}

func TestOwnerOutlastsARemoval(t *testing.T) {
	b, pushed := newBed(t, picture{"x": "640 0"}), picture{"x": "644 1"}
	if err := os.Chown(b.dir+"/x", 33, 34); err != nil {
		t.Skip("SKIPPED, NOT TESTED:", err)
	}
	must(t, errors.Join(b.start(true), b.apply("a", pushed), b.apply("b", picture{"y": "644 1"}), b.start(true), b.apply("c", pushed)))
	if e := inspect(b.Dir.dir, "x"); e.UID != 33 || e.GID != 34 || e.Mode != 0o640 {
		t.Errorf("got %+v", e)
	}
}

func TestWritesToTheCandidateSpareTheHostsFiles(t *testing.T) {
	host := picture{"own": "600 secret", "logs/error": "644 1", "shared/own": "644 1", "link": "-> own"}
	b := newBed(t, host)
	must(t, b.start(true))
	candidate, err := b.stage("a", picture{"shared/pushed": "644 1"})
	must(t, err)
	b.checkSecrets()
	for name := range merge(host, picture{"logs/new": ""}) {
		must(t, os.WriteFile(filepath.Join(candidate, name), []byte("from the check"), 0o644))
	}
	b.want(host)
}
