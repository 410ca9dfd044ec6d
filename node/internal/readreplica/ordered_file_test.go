package readreplica

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node/strong"
)

// putBoth returns the reply for a transaction that sets the keys a and b to its revision.
func putBoth(revision uint64) *client.StrongReply {
	entry := func(key string, at uint64) *client.StrongEntry {
		return &client.StrongEntry{Key: key, Value: fmt.Append(nil, at), Create: 5, Mod: at, Version: at - 4}
	}
	reply := &client.StrongReply{Revision: revision}
	for _, key := range []string{"a", "b"} {
		reply.Changes = append(reply.Changes, client.StrongChange{Revision: revision, Key: key, Prev: entry(key, revision-1), Next: entry(key, revision)})
	}
	return reply
}

// writeTestFile saves a replica that starts at revision 5, has reached 6 when the file is
// written, and then advances to 8.
func writeTestFile(t *testing.T) *orderedFile {
	f := &orderedFile{path: filepath.Join(t.TempDir(), "ordered", "ks"), history: "1", currentAt: time.Now}
	synctest.Test(t, func(t *testing.T) {
		data, first := strong.NewFollower(5, nil), putBoth(6)
		data.Load([]client.StrongEntry{*first.Changes[0].Prev, *first.Changes[1].Prev})
		err := data.Apply(first)
		ctx, cancel := context.WithCancel(t.Context())
		written := make(chan error)
		go func() { written <- f.write(ctx, data) }()
		synctest.Wait()
		err = errors.Join(err, data.Apply(putBoth(7)))
		synctest.Wait()
		err = errors.Join(err, data.Apply(putBoth(8)))
		cancel()
		if err = errors.Join(err, <-written); err != nil {
			t.Fatal(err)
		}
	})
	return f
}

// However a file is cut off or damaged, it yields an error or one whole revision.
func TestDamagedFile(t *testing.T) {
	f := writeTestFile(t)
	whole, err := os.ReadFile(f.path)
	if err != nil {
		t.Fatal(err)
	}
	seen := make(map[uint64]bool)
	check := func(content []byte) {
		if err := os.WriteFile(f.path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		data, _, err := f.read()
		if err != nil {
			return
		}
		reply, err := data.Call(t.Context(), &client.StrongCall{Kind: client.CallRange, Range: &allKeys})
		if err != nil {
			t.Fatal(err)
		}
		want, entries := fmt.Sprint(reply.Revision), reply.Txn.Results[0].Entries
		if len(entries) != 2 || string(entries[0].Value) != want || string(entries[1].Value) != want {
			t.Fatalf("at revision %s: %+v", want, entries)
		}
		seen[reply.Revision] = true
	}
	for i := range whole {
		check(whole[:i+1])
		flipped := slices.Clone(whole)
		flipped[i] ^= 0x10
		check(flipped)
	}
	if len(seen) != 4 {
		t.Errorf("read the revisions %v, want 5 to 8", seen)
	}
}

func TestFileOfAnotherHistory(t *testing.T) {
	f := writeTestFile(t)
	f.history = "2"
	if _, _, err := f.read(); err != errOtherHistory {
		t.Errorf("got %v, want %v", err, errOtherHistory)
	}
}
