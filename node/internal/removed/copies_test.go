package removed

import (
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/meshkv/meshkv/node/internal/system"
)

// The name of a copy is a stored format, including the order of its numbers.
func TestNameOfCopyIsFrozen(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "jobs#strong#11#22#33")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	s := openStore(dir, slog.New(slog.DiscardHandler))
	g, at := file{Generation: system.Generation{Name: "jobs", Mode: "strong", Number: 11}}, position{writes: 22, erased: 33}
	if c, _ := s.get(g); c.position != at {
		t.Errorf("read %+v", s.all())
	}
	if got := s.path(g, at); got != path {
		t.Errorf("would write %s", got)
	}
}

// A crash can leave both a copy and its replacement.
func TestStoreKeepsLaterOfTwoCopies(t *testing.T) {
	dir := t.TempDir()
	for _, writes := range []string{"1", "10", "9"} {
		if err := os.WriteFile(filepath.Join(dir, "jobs#strong#1#"+writes+"#0"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s := openStore(dir, slog.New(slog.DiscardHandler))
	c, _ := s.get(file{Generation: system.Generation{Name: "jobs", Mode: "strong", Number: 1}})
	if left, err := os.ReadDir(dir); c.writes != 10 || len(left) != 1 || left[0].Name() != "jobs#strong#1#10#0" {
		t.Errorf("got %+v and the files %v, %v", c, left, err)
	}
}

// Two handovers may both have found that they are better than the node's own copy.
func TestSaveKeepsBetterCopy(t *testing.T) {
	s := openStore("", slog.New(slog.DiscardHandler))
	f := file{Generation: system.Generation{Name: "jobs", Mode: "strong", Number: 1}}
	for _, writes := range []uint64{1, 10, 9} {
		if err := s.save(f, position{writes: writes}, func(io.Writer) error { return nil }); err != nil {
			t.Fatal(err)
		}
	}
	if c, _ := s.get(f); c.writes != 10 {
		t.Errorf("kept the copy with %d writes, want 10", c.writes)
	}
}
