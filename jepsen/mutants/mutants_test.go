//go:build linux

package mutants_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/jepsen/mutants"
	"github.com/meshkv/meshkv/jepsen/nemesis"
	"github.com/meshkv/meshkv/jepsen/workload"
)

// patches returns the files of all mutants, security checks, liveness rules and operator mutants.
func patches(t *testing.T) (files []string) {
	t.Helper()
	for _, pattern := range []string{"*.patch", "checks/*.patch", "liveness/*.patch", "operator/*.patch"} {
		found, err := filepath.Glob(pattern)
		if err != nil || len(found) == 0 {
			t.Fatalf("no files match %s: %v", pattern, err)
		}
		files = append(files, found...)
	}
	return files
}

// TestMutants checks that each mutant names an existing workload and faults, and that every patch applies to the current source.
func TestMutants(t *testing.T) {
	all, err := mutants.All(".")
	if err != nil {
		t.Fatal(err)
	}
	if len(all) < 28 {
		t.Errorf("%d mutants", len(all))
	}
	for _, m := range all {
		if _, known := workload.Find(m.Workload); !known {
			t.Errorf("%s: unknown workload %q", m.File, m.Workload)
		}
		for _, fault := range m.Faults {
			known := func(k nemesis.Kind) bool { return k.Name == fault }
			if !slices.ContainsFunc(nemesis.All(), known) {
				t.Errorf("%s: unknown fault %q", m.File, fault)
			}
		}
	}
	for _, patch := range patches(t) {
		if _, err := mutants.Apply(filepath.Join("..", ".."), patch); err != nil {
			t.Error(err)
		}
	}
}

func TestApply(t *testing.T) {
	const source = "one\ntwo\n\nthree\ntwo\n"
	for name, c := range map[string]struct{ hunks, want, err string }{
		"two hunks":      {hunks: "@@ -7 +7 @@\n-one\n+1\n two\n \n@@ -9 +9 @@\n three\n+3\n", want: "1\ntwo\n\nthree\n3\ntwo\n"},
		"stale":          {hunks: "@@ -1 +1 @@\n-four\n+4\n", err: "occur 0 times"},
		"part of a line": {hunks: "@@ -1 +1 @@\n-ree\n+4\n", err: "occur 0 times"},
		"ambiguous":      {hunks: "@@ -2 +2 @@\n-two\n+2\n", err: "occur 2 times"},
		"no change":      {hunks: "@@ -1 +1 @@\n one\n", err: "changes no file"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for file, text := range map[string]string{"f": source, "p": "Title.\n\ndiff --git a/f b/f\n--- a/f\n+++ b/f\n" + c.hunks} {
				if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			got, err := mutants.Apply(dir, filepath.Join(dir, "p"))
			if got["f"] != c.want || (err != nil) != (c.err != "") || err != nil && !strings.Contains(err.Error(), c.err) {
				t.Errorf("Apply = %q, %v; want %q, error %q", got, err, c.want, c.err)
			}
		})
	}
}
