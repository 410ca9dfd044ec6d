package durable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestOverwriteText(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	if err := OverwriteText(path, nil); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: got %v", err)
	}
	if err := ReplaceFile(path, []byte("first\n")); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"a longer text\n", "short\n"} {
		err := OverwriteText(path, []byte(want))
		if got, _ := os.ReadFile(path); err != nil || string(got) != want {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}
}
