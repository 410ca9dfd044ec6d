package host

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestIdentityOfNewerVersion(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, identityName), []byte(`{"format":2,"name":"a","disk":"1"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := openIdentity(dir, "a"); !errors.Is(err, ErrIdentity) || !strings.Contains(err.Error(), "format 2") {
		t.Errorf("got %v, want ErrIdentity that names the format", err)
	}
}

// Reading the identity must not wait for a write to disk, because heartbeats read it on
// a connection's reader goroutine.
func TestIdentityIsReadWhileItIsWritten(t *testing.T) {
	id, err := openIdentity(t.TempDir(), "a")
	if err != nil {
		t.Fatal(err)
	}
	err = id.update(func(f *identityFile) {
		read := make(chan struct{})
		go func() {
			defer close(read)
			id.server("")
		}()
		select {
		case <-read:
		case <-time.After(10 * time.Second):
			t.Error("reading the identity blocks during an update")
		}
		f.Cluster = "c"
	})
	if got := id.get().Cluster; err != nil || got != "c" {
		t.Errorf("got cluster %q, %v", got, err)
	}
}
