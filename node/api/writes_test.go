package api

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/meshkv/meshkv/client"
)

// The deprecated Writes handle keeps working for applications that embed the server.
func TestWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		s := NewServer(newStrongCluster(t), Options{})
		w, ok := s.Writes(ctx, "k")
		if !ok {
			t.Fatal("Writes returned no handle for an eventual keyspace")
		}
		if err := w.Put(ctx, "a", []byte("1"), nil); err != nil {
			t.Errorf("Put: %v", err)
		}
		if err := w.Update(ctx, []client.Change{{Verb: client.VerbPut, Key: "b", Value: []byte("2")}}); err != nil {
			t.Errorf("Update: %v", err)
		}
		for key, want := range map[string]string{"a": "1", "b": "2"} {
			if e, err := w.ks.Get(ctx, key, nil); err != nil || string(e.Value) != want {
				t.Errorf("Get(%q) = %q, %v; want %q", key, e.Value, err, want)
			}
		}
		if err := w.Update(ctx, []client.Change{{Verb: client.VerbPut}}); !errors.Is(err, client.ErrBadRequest) {
			t.Errorf("Update with an empty key: got %v, want ErrBadRequest", err)
		}
		if _, ok := s.Writes(ctx, "s"); ok {
			t.Error("Writes returned a handle for a strong keyspace")
		}
		s.guard = new(guard)
		if _, ok := s.Writes(ctx, "k"); ok {
			t.Error("Writes returned a handle that bypasses permission checks")
		}
	})
}
