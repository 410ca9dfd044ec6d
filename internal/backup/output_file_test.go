package backup

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestKeepFileThatCannotBeRead(t *testing.T) {
	for contents, want := range map[string]bool{"": false, "some text that is not a backup": false, Format + "damaged": true} {
		name := filepath.Join(t.TempDir(), "nightly.backup")
		if err := os.WriteFile(name, []byte(contents), 0o600); err != nil {
			t.Fatal(err)
		}
		kept, err := keepUnlessEmpty(name)
		if err != nil || (kept != "") != want {
			t.Fatalf("%q: got %q, %v; want it kept: %v", contents, kept, err, want)
		}
		if got, err := os.ReadFile(kept); want && string(got) != contents {
			t.Errorf("%q: the kept file has %q, %v", contents, got, err)
		}
	}
}

// Two backup jobs may both examine the earlier file before one of them replaces it.
func TestKeptFileIsNeverOverwritten(t *testing.T) {
	name := filepath.Join(t.TempDir(), "nightly.backup")
	written := time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, contents := range []string{Format + "first", Format + "second"} {
		if err := errors.Join(os.WriteFile(name, []byte(contents), 0o600), os.Chtimes(name, written, written)); err != nil {
			t.Fatal(err)
		}
		kept, err := keepUnlessEmpty(name)
		if got, _ := os.ReadFile(kept); err != nil || string(got) != Format+"first" {
			t.Fatalf("the kept file has %q, %v; want the first contents", got, err)
		}
		if err := os.RemoveAll(name); err != nil {
			t.Fatal(err)
		}
	}
}
