package backup

import (
	"os"
	"path/filepath"
	"testing"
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
