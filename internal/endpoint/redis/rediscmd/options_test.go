package rediscmd

import (
	"bytes"
	"testing"

	"github.com/meshkv/meshkv/internal/model/program"
)

// SET with a TTL is on the hot path of a cache.
func TestParseSetDoesNotAllocate(t *testing.T) {
	args := bytes.Fields([]byte("NX Ex 86400"))
	want := SetOptions{If: program.IfAbsent, Expiry: program.Expiry{Kind: program.After, Millis: 86_400_000}}
	allocs := testing.AllocsPerRun(10, func() {
		if got, err := ParseSet(args); got != want || err != nil {
			t.Fatalf("got %+v and %v, want %+v", got, err, want)
		}
	})
	if allocs != 0 {
		t.Errorf("got %v allocations, want 0", allocs)
	}
}
