package logstore_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

func TestPurge(t *testing.T) {
	path := newPath(t)
	s := open(t, path, nil)
	g := group(t, s, "g")
	mustStore(t, g, entries(1, 3, "secret"))
	mustStore(t, g, entries(4, 2, "kept"))
	if err := g.DeleteRange(1, 3); err != nil {
		t.Fatal(err)
	}
	if err := s.Purge(t.Context()); err != nil {
		t.Fatal(err)
	}
	files, _ := filepath.Glob(filepath.Join(path, "*"))
	for _, file := range files {
		if b, _ := os.ReadFile(file); bytes.Contains(b, []byte("secret")) {
			t.Errorf("%s has a deleted entry", file)
		}
	}
	mustStore(t, g, entries(6, 1, "later"))
	mustClose(t, s)
	s = open(t, path, nil)
	defer mustClose(t, s)
	checkBounds(t, group(t, s, "g"), 4, 6)
}
