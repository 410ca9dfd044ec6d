//go:build unix && integration

package agent

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// A world-readable secret gets a warning, and the suggested command clears it.
func TestExposedSecrets(t *testing.T) {
	write := func(text string) string {
		path := filepath.Join(t.TempDir(), "it's a file")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(path, 0o644); err != nil {
			t.Fatal(err)
		}
		return path
	}
	if got := exposedSecrets(write(`join = ["10.0.0.1"]`), &Settings{}); got != nil {
		t.Errorf("a file without a token: got %q", got)
	}
	config, s := write(`join = ["mkvs_abc@10.0.0.1"]`), &Settings{Authority: write("key")}

	warnings := exposedSecrets(config, s)
	if len(warnings) != 2 {
		t.Fatalf("got %q, want a warning for each file", warnings)
	}
	for _, warning := range warnings {
		_, fix, _ := strings.Cut(warning, "run: ")
		if out, err := exec.Command("sh", "-c", fix).CombinedOutput(); err != nil {
			t.Errorf("%s: %v: %s", fix, err, out)
		}
	}
	if got := exposedSecrets(config, s); got != nil {
		t.Errorf("after the fix: got %q", got)
	}
}
