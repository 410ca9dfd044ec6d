package removed

import (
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
