package node

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestInterruptedArchive(t *testing.T) {
	dir := t.TempDir()
	err := errors.Join(
		os.Mkdir(filepath.Join(dir, partialArchive), 0o700),
		os.WriteFile(filepath.Join(dir, partialArchive, "moved"), nil, 0o600),
		os.WriteFile(filepath.Join(dir, "remaining"), nil, 0o600),
	)
	if err != nil {
		t.Fatal(err)
	}
	cfg := Config{Name: "a", DataDir: dir, Bind: "127.0.0.1:0", HTTP: "off"}
	if n, err := Start(t.Context(), cfg); !errors.Is(err, ErrDataDir) {
		t.Errorf("Start: got %v, want ErrDataDir", err)
		if err == nil {
			n.Stop(t.Context())
		}
	}
	cfg.Init = true
	e, err := Enroll(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	if files, err := os.ReadDir(e.Archive); len(files) != 2 || hasPartialArchive(dir) {
		t.Errorf("the archive %q has %v (%v), want both files", e.Archive, files, err)
	}
}
