package transfer

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
)

// writeFile creates a temporary file and returns its path.
func writeFile(t testing.TB, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// inputs returns text as a file and as a stream.
func inputs(t testing.TB, text string) []bulk.Input {
	return []bulk.Input{{Path: writeFile(t, text)}, {Path: "-", Reader: strings.NewReader(text)}}
}

// openSection opens an export of a single keyspace.
func openSection(name string) (*section, error) {
	e, err := new(Client).openImport(bulk.Input{Path: name}, &ImportOptions{})
	if err != nil {
		return nil, err
	}
	return e.sections[0], nil
}

// writeExport writes an export of the given keys to a temporary file, and returns its
// path.
func writeExport(t testing.TB, keyspace string, keys ...bulk.KeyState) string {
	t.Helper()
	var b bytes.Buffer
	w, err := newExportWriter(&b, exportHeader{Format: exportFormat, Keyspace: keyspace})
	if err != nil {
		t.Fatal(err)
	}
	for i := range keys {
		if err := w.add(&keys[i]); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.close(); err != nil {
		t.Fatal(err)
	}
	return writeFile(t, b.String())
}

func newKeyState(key string, changes ...client.Change) bulk.KeyState {
	k := bulk.KeyState{Key: key, Kind: bulk.KindOf(changes[0].Verb)}
	for _, c := range changes {
		k.Add(c, time.Time{}, false)
	}
	return k
}
