package backup

import (
	"bytes"
	"errors"
	"testing"

	"github.com/meshkv/meshkv/internal/backup/bulk"
)

// A restore that has nothing to write succeeds without a node.
func TestEmptyRestoreNeedsNoNode(t *testing.T) {
	write := func(fill func(*Writer) error) []byte {
		var b bytes.Buffer
		w, err := NewWriter(&b, Head{})
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(fill(w), w.Close()); err != nil {
			t.Fatal(err)
		}
		return b.Bytes()
	}
	security := write(func(w *Writer) error { return w.Security([]byte("records")) })
	for _, tt := range []struct {
		name      string
		file      []byte
		opts      RestoreOptions
		wantEmpty bool
	}{
		{"nothing", write(func(*Writer) error { return nil }), RestoreOptions{}, true},
		{"skipped security records", security, RestoreOptions{NoSecurity: true}, true},
		{"security records", security, RestoreOptions{}, false},
		{"keyspaces", sampleBackup(t), RestoreOptions{NoSecurity: true}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r, err := OpenRestore(bulk.Input{Reader: bytes.NewReader(tt.file)}, tt.opts)
			if err != nil {
				t.Fatal(err)
			}
			defer r.Close()
			if got := r.Empty(); got != tt.wantEmpty {
				t.Fatalf("Empty() = %t, want %t", got, tt.wantEmpty)
			}
			if !tt.wantEmpty {
				return
			}
			if report, err := r.Run(t.Context(), nil); err != nil || report.Security != nil {
				t.Errorf("got %+v, %v; want an empty report", report, err)
			}
		})
	}
}
