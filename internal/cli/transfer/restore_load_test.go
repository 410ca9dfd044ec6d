package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
)

// A restore returns the error that stopped it, not the cancellations that followed.
func TestLoaderReturnsFirstError(t *testing.T) {
	var complete bytes.Buffer
	w, err := backup.NewWriter(&complete, backup.Head{})
	if err != nil {
		t.Fatal(err)
	}
	err = w.Begin(backup.Keyspace{Name: "net", Mode: modeEventual})
	for i := range 3 * maxChunksInFlight {
		err = errors.Join(err, w.Changes([]client.Change{{Verb: client.VerbPut, Key: fmt.Sprintf("%03d", i)}}))
	}
	_, end := w.End()
	if err := errors.Join(err, end, w.Close()); err != nil {
		t.Fatal(err)
	}
	f, err := backup.Read(bytes.NewReader(complete.Bytes()))
	if err != nil {
		t.Fatal(err)
	}
	ks := stubKeyspace{update: func(ctx context.Context, key string) error {
		if key == "000" {
			return client.ErrFull
		}
		<-ctx.Done()
		return ctx.Err()
	}}
	l := loader{target: &target{ks: ks}, part: f.Parts[0]}
	if err := l.run(t.Context(), new(Client)); !errors.Is(err, client.ErrFull) {
		t.Errorf("got %v, want %v", err, client.ErrFull)
	}
}
