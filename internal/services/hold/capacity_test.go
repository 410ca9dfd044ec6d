package hold_test

import (
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A logBuffer collects log lines. It is safe for concurrent use.
type logBuffer struct {
	mu    sync.Mutex
	lines []string
}

func (b *logBuffer) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lines = append(b.lines, string(line))
	return len(line), nil
}

func (b *logBuffer) logger() *slog.Logger { return slog.New(slog.NewTextHandler(b, nil)) }

// wantOnce checks that exactly one line has the message and names the disk as the cause.
func (b *logBuffer) wantOnce(t *testing.T, message string) {
	t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	n := 0
	for _, line := range b.lines {
		if strings.Contains(line, message) && strings.Contains(line, "the disk of this node") {
			n++
		}
	}
	if n != 1 {
		t.Errorf("got %d lines with %q and the cause, want 1", n, message)
	}
}

func TestHeldServiceReturnsAtTheMemoryLimit(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Agents: 2})
		must(m[0].Client(nil).Hold(t.Context(), web))
		m[0].Restart()
		m[0].Node.SetMaxMemory(1)
		nodetest.Settle(15 * time.Second)
		want(t, "after a restart", m[1], "ks", "web-80=passing")
	})
}

func TestMissingKeyIsReported(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		var holderLog, nodeLog logBuffer
		m := c.Form(nodetest.Shape{Agents: 2})
		must(m[0].Client(&client.DialOptions{Logger: holderLog.logger()}).Hold(t.Context(), key("ks", "1")))
		m[0].Stop()
		m[0].Disk.SetFree(0)
		m[0].Config.Logger = nodeLog.logger()
		m[0].Start()
		nodetest.Settle(30 * time.Second)
		holderLog.wantOnce(t, "failed to create a held entry again")
		nodeLog.wantOnce(t, "rejected a hold")
		m[0].Disk.SetFree(nodetest.DiskSize)
		nodetest.Settle(15 * time.Second)
		want(t, "with free space", m[1], "ks", "k=1")

		m[0].Disk.SetFree(0)
		nodetest.Settle(15 * time.Second)
		must(must(m[1].Node.Keyspace(t.Context(), "ks")).Delete(t.Context(), "k", nil))
		nodetest.Settle(30 * time.Second)
		nodeLog.wantOnce(t, "failed to write a held key again")
		m[0].Disk.SetFree(nodetest.DiskSize)
		nodetest.Settle(15 * time.Second)
		want(t, "with free space again", m[1], "ks", "k=1")
	})
}
