package backup

import (
	"os"
	"path/filepath"
	"testing"
)

func TestKeepFileThatCannotBeRead(t *testing.T) {
	name := filepath.Join(t.TempDir(), "nightly.backup")
	for _, step := range []struct{ contents, wantKept string }{
		{"", ""},
		{"some text that is not a backup", ""},
		{Format + "damaged", Format + "damaged"},
		{Format + "damaged again", Format + "damaged"},
	} {
		if err := os.WriteFile(name, []byte(step.contents), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := keepUnlessEmpty(name)
		if kept, _ := os.ReadFile(name + BeforeEmptySuffix); err != nil || string(kept) != step.wantKept {
			t.Errorf("%q: kept %q, %v; want %q", step.contents, kept, err, step.wantKept)
		}
		if err := os.RemoveAll(name); err != nil {
			t.Fatal(err)
		}
	}
}
