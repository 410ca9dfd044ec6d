package commands

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
)

const (
	progressRefresh = 250 * time.Millisecond
	barWidth        = 24
	eraseRow        = "\r\x1b[K"
)

// A statusLine is a progress line at the bottom of a terminal that is redrawn in place.
// Text written to it as an io.Writer appears above that line. If the output is not a
// terminal, writes pass through and no progress is shown. It is safe for concurrent
// use.
type statusLine struct {
	terminal bool

	mu   sync.Mutex // protects the fields below
	w    io.Writer
	line string
}

func newStatusLine(w io.Writer) *statusLine { return &statusLine{w: w, terminal: isTerminal(w)} }

// show replaces the progress line. An empty line erases it.
func (b *statusLine) show(line string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.terminal || line == b.line {
		return
	}
	b.line = line
	io.WriteString(b.w, eraseRow+line)
}

func (b *statusLine) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.line == "" {
		return b.w.Write(p)
	}
	if _, err := io.WriteString(b.w, eraseRow); err != nil {
		return 0, err
	}
	n, err := b.w.Write(p)
	if err == nil {
		_, err = io.WriteString(b.w, b.line)
	}
	return n, err
}

// truncateLine shortens a line to 79 columns, because a progress line that wraps cannot
// be redrawn in place.
func truncateLine(line string) string {
	const limit = 79
	runes := []rune(display.Printable(line))
	if len(runes) <= limit {
		return string(runes)
	}
	return string(runes[:limit-3]) + "..."
}

// bootstrapProgress returns a progress bar for the keyspaces that the node is still
// copying from its peers, or "" if there are none.
func bootstrapProgress(st client.Status) string {
	var running []client.KeyspaceStatus
	done, total := 0, 0
	for _, k := range st.Keyspaces {
		if k.Bootstrap.Running {
			running = append(running, k)
			done, total = done+k.Bootstrap.Done, total+k.Bootstrap.Total
		}
	}
	if len(running) == 0 {
		return ""
	}
	what := fmt.Sprintf("%d keyspaces", len(running))
	from := ""
	if len(running) == 1 {
		what = display.ShortName(running[0].Name)
		if peer := running[0].Bootstrap.Peer; peer != "" {
			from = " from " + display.ShortName(peer)
		}
	}
	full := 0
	if total > 0 {
		full = min(barWidth*done/total, barWidth)
	}
	return fmt.Sprintf("%s [%s%s] %s of %s%s", what, strings.Repeat("#", full), strings.Repeat("-", barWidth-full), display.Thousands(done), display.Thousands(total), from)
}

// showStartupProgress shows the node's progress on b until the node is ready or ctx is
// done.
func showStartupProgress(ctx context.Context, b *statusLine, node client.Cluster) {
	defer b.show("")
	ticker := time.NewTicker(progressRefresh)
	defer ticker.Stop()
	for {
		st, err := node.Status(ctx)
		if err != nil || st.Ready {
			return
		}
		line := bootstrapProgress(st)
		if line == "" && len(st.NotReady) > 0 {
			line = "waiting: " + st.NotReady[0]
		}
		b.show(truncateLine(line))
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}
