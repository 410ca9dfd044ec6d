package userdocs

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestInstalledLinksResolve follows every relative link in a copy of the real manual.
func TestInstalledLinksResolve(t *testing.T) {
	dir := t.TempDir()
	removedPage := filepath.Join(dir, "removed.md")
	if err := os.WriteFile(removedPage, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := Write(dir, os.DirFS("../../..")); err != nil {
		t.Fatal(err)
	}
	link := regexp.MustCompile(`(?:\]\(|(?:src|href)=")([\w./-]+)[#)"]`)
	code := regexp.MustCompile("(?s)```.*?```|`[^`\n]*`")
	links := 0
	err := filepath.WalkDir(dir, func(page string, _ fs.DirEntry, err error) error {
		if page == removedPage || filepath.Ext(page) == ".go" {
			t.Errorf("the copy contains %s", page)
		}
		if err != nil || filepath.Ext(page) != ".md" {
			return err
		}
		text, err := os.ReadFile(page)
		for _, m := range link.FindAllStringSubmatch(code.ReplaceAllString(string(text), ""), -1) {
			links++
			if _, err := os.Stat(filepath.Join(filepath.Dir(page), m[1])); err != nil {
				t.Errorf("%s links to %s, which is not installed", strings.TrimPrefix(page, dir), m[1])
			}
		}
		return err
	})
	if err != nil || links < 100 {
		t.Errorf("got %d links and the error %v, want at least 100 links", links, err)
	}
}

func TestOnlyLinksThatLeaveTheManualChange(t *testing.T) {
	const kept = "[a](#a) [b](b.md#b) [c](../README.md#c) ![d](images/d.svg) [e](https://example.com) `f[T](../x)`\n```go\nf[T](../x)\n```\n"
	got := rewriteLinks("docs/a.md", kept+"[`g`](../examples/README.md#g) [h](docs_test.go)")
	want := kept + "[`g`](" + Repository + "/blob/main/examples/README.md#g) [h](" + Repository + "/blob/main/docs/docs_test.go)"
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestLocationPrefersTheInstalledCopy(t *testing.T) {
	root := t.TempDir()
	for _, dir := range []string{"archive", "usr/share/doc/meshkv"} {
		if err := Write(filepath.Join(root, dir), os.DirFS("../../..")); err != nil {
			t.Fatal(err)
		}
	}
	for executable, want := range map[string]string{
		"archive/meshkv": filepath.Join(root, "archive/README.md"),
		"usr/bin/meshkv": filepath.Join(root, "usr/share/doc/meshkv/README.md"),
		"go/bin/meshkv":  Repository + "#readme",
	} {
		if got := Location(filepath.Join(root, executable)); got != want {
			t.Errorf("%s: got %s, want %s", executable, got, want)
		}
	}
}
