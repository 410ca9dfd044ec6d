//go:build integration

package commands

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
)

// Near its memory limit, an agent rejects puts and reports the reason. It accepts puts
// again after deletes.
func TestAgentWithLittleMemory(t *testing.T) {
	t.Parallel()
	a := startAgentProcess(t, "host-1", "--max-memory", "96MiB")
	c, err := client.Dial(t.Context(), a.API, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ks, err := c.Keyspace(t.Context(), "large")
	if err != nil {
		t.Fatal(err)
	}
	value := []byte(strings.Repeat("x", 60<<10))
	key := func(i int) string { return fmt.Sprint("key-", i) }
	keys := 0
	fill := func() {
		for err = nil; err == nil && keys < 4096; keys++ {
			_, err = ks.Put(t.Context(), key(keys), value, nil)
			for errors.Is(err, client.ErrOverloaded) && t.Context().Err() == nil { // the disk is slow, so retry
				time.Sleep(50 * time.Millisecond)
				_, err = ks.Put(t.Context(), key(keys), value, nil)
			}
		}
		if !errors.Is(err, client.ErrFull) || keys < 100 {
			t.Fatalf("after %d keys: %v, want client.ErrFull", keys, err)
		}
	}
	poll(t, "the command and the status say so", func() bool {
		fill() // refill, because flushing the pending writes has freed memory
		put, status := meshkv(t, "put", "large/more", "x", "--addr", a.API), meshkv(t, "status", "--addr", a.API)
		return put.code == codeError && strings.Contains(put.stderr, "--max-memory 96MiB") && strings.Contains(put.stderr, "deletes still work") &&
			strings.Contains(status.stdout, "--max-memory 96MiB")
	})
	if e, err := ks.Get(t.Context(), key(0), nil); err != nil || len(e.Value) != len(value) {
		t.Errorf("get: %d bytes, %v", len(e.Value), err)
	}
	for i := range keys {
		if _, err := ks.Delete(t.Context(), key(i), nil); err != nil {
			t.Fatalf("delete: %v", err)
		}
	}
	poll(t, "puts are accepted again", func() bool {
		_, err := ks.Put(t.Context(), "more", []byte("x"), nil)
		return err == nil
	})
}
