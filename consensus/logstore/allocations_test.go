package logstore_test

import (
	"fmt"
	"os"
	"testing"

	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/internal/testutil/alloctest"
)

// The counts include the store's background goroutines, and vary by one between runs.
func TestAllocationsOfAppend(t *testing.T) {
	for _, c := range []struct{ batch, limit int }{{1, 14}, {16, 29}} {
		noFsync := logstore.WithFsync(logstore.Options{}, func(*os.File) error { return nil })
		g := group(t, open(t, newPath(t), noFsync), "g")
		logs := entries(1, alloctest.Calls*c.batch, "command")
		alloctest.AtMost(t, fmt.Sprint("append a batch of ", c.batch), c.limit, func() error {
			batch := logs[:c.batch]
			logs = logs[c.batch:]
			return g.StoreLogs(batch)
		})
	}
}
