//go:build linux || darwin

package livedir

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

func (b *bed) erase(id string, p picture, top string) error {
	b.SetOmissions(Omissions{ID: id, Erased: []string{top}})
	return errors.Join(b.apply(id, p), b.Erase(top, func(string) bool { return false }))
}

func (b *bed) exclude(id string, p picture, patterns ...string) error {
	b.SetOmissions(Omissions{ID: id, Excluded: patterns})
	return b.apply(id, p)
}

// failReload switches to a push and back.
func (b *bed) failReload(o Omissions, p picture) error {
	b.SetOmissions(o)
	_, err := b.stage(o.ID, p)
	return errors.Join(err, b.Switch(o.ID), b.Switch(b.state.Live.ID), b.Prune())
}

func TestRollbackKeepsWhatAnErasureHasRestored(t *testing.T) {
	host, first, second := picture{"x": "600 original"}, picture{"y": "644 1"}, picture{"y": "644 2"}
	b := newBed(t, host)
	must(t, errors.Join(b.start(true), b.apply("a", picture{"x": "600 secret"}), b.apply("b", first), b.apply("c", second)))
	must(t, b.failReload(Omissions{ID: "rejected", Erased: []string{"x"}}, second))
	b.want(second)
	must(t, errors.Join(b.erase("d", second, "x"), b.start(true), b.apply("e", first)))
	b.want(host, first)
}

func TestExcludedFilesAreLeftAlone(t *testing.T) {
	rest, excluded := picture{"y": "644 1"}, picture{"adopted": "644 pushed", "sub/new": "644 pushed"}
	b := newBed(t, picture{"adopted": "644 original"})
	must(t, errors.Join(b.start(true), b.apply("a", rest), b.apply("b", merge(rest, excluded)), b.exclude("c", rest, "adopted", "new")))
	b.want(rest, excluded)

	excluded["adopted"] = "644 edited"
	b.write(excluded)
	must(t, errors.Join(b.start(true), b.exclude("d", rest, "adopted", "new")))
	b.want(rest, excluded)

	unfiltered := picture{"adopted": "644 wrong", "sub/new": "644 wrong", "new": "644 wrong"}
	must(t, b.failReload(Omissions{ID: "e"}, unfiltered))
	b.want(rest, excluded)
	must(t, errors.Join(b.apply("f", unfiltered), b.apply("rollback", rest)))
	b.want(rest, excluded)
}

func TestErasureCoversExcludedFiles(t *testing.T) {
	host, rest := picture{"d/adopted": "600 original", "d/same": "600 same"}, picture{"y": "644 1"}
	pushed := picture{"d/adopted": "600 secret", "d/same": "600 same", "d/new": "600 secret", "d/replaced": "600 secret"}
	b := newBed(t, host)
	must(t, errors.Join(b.start(true), b.apply("a", pushed), b.failReload(Omissions{ID: "b", Excluded: []string{"d"}}, rest), b.exclude("c", rest, "d")))
	must(t, b.failReload(Omissions{ID: "rejected", Erased: []string{"d"}}, rest))
	b.want(pushed, rest)

	replaced := picture{"d/replaced": "600 own"}
	b.write(replaced)
	must(t, errors.Join(b.start(true), b.erase("d", rest, "d"), b.erase("repeated", rest, "d")))
	b.want(host, replaced, rest)
	if all := fmt.Sprint(snapshot(b.top, false)); strings.Contains(all, "secret") {
		t.Errorf("the host still has the secret: %s", all)
	}
}

func TestEditThatEqualsTheOriginalSurvivesFailedExclusion(t *testing.T) {
	original, rest := picture{"x": "644 original"}, picture{"y": "644 1"}
	b := newBed(t, original)
	must(t, errors.Join(b.start(true), b.apply("a", merge(rest, picture{"x": "644 pushed"}))))
	b.write(original)
	must(t, errors.Join(b.failReload(Omissions{ID: "b", Excluded: []string{"x"}}, rest), b.exclude("c", rest, "x")))
	b.want(original, rest)
}

func TestRemovedFileDoesNotOverwriteItsSavedEdit(t *testing.T) {
	rest := picture{"y": "644 1"}
	b := newBed(t, picture{})
	must(t, errors.Join(b.start(true), b.apply("a", merge(rest, picture{"x": "600 pushed-x"}))))
	b.write(picture{"x": "600 edited-x"})
	for _, id := range []string{"b", "c"} { // the first revert restores the pushed contents
		must(t, b.failReload(Omissions{ID: id, OnRemove: func(string, string) {}}, rest))
	}
	saved := fmt.Sprint(snapshot(filepath.Join(b.location, editedPath), false))
	if !strings.Contains(saved, "edited-x") || !strings.Contains(saved, "pushed-x") {
		t.Errorf("the host has saved %s, want the edit and the pushed contents", saved)
	}
}
