package agent

import (
	"bytes"
	"io"
	"log/slog"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/meshkv/meshkv/internal/base/usererr"
)

// NewLogger returns a logger that writes to out. level and format take the values of
// the log-level and log-format settings.
func NewLogger(out io.Writer, level, format string) (*slog.Logger, error) {
	return newLogger(out, level, format, new(slog.LevelVar))
}

// newLogger is like NewLogger, but keeps the level in v, where a reload can change it.
func newLogger(out io.Writer, level, format string, v *slog.LevelVar) (*slog.Logger, error) {
	l, err := parseLevel(level)
	if err != nil {
		return nil, err
	}
	v.Set(l)
	o := &slog.HandlerOptions{Level: v}
	switch format {
	case "text":
		return slog.New(slog.NewTextHandler(out, o)), nil
	case "json":
		return slog.New(slog.NewJSONHandler(out, o)), nil
	}
	return nil, usererr.Usagef("--log-format %q: the formats are text and json", format)
}

func parseLevel(text string) (l slog.Level, err error) {
	if err := l.UnmarshalText([]byte(text)); err != nil {
		return l, usererr.Usagef("--log-level %q: the levels are debug, info, warn and error", text)
	}
	return l, nil
}

func levelName(l slog.Level) string { return strings.ToLower(l.String()) }

// ExportDroppedLines adds a metric for the lines that did not reach the reader of
// Options.Log. It does nothing if the agent serves no metrics.
func (a *Agent) ExportDroppedLines(count func() uint64) error {
	if a.node.API() == nil {
		return nil
	}
	return a.node.API().RegisterMetrics(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "meshkv_log_dropped_lines_total", Help: "Log lines that were lost because stderr was not read fast enough, or could not be written.",
	}, func() float64 { return float64(count()) }))
}

// maxTail is the number of bytes of recent log output that an agent retains.
const maxTail = 128 << 10

// A logTail retains the most recent log output. It is safe for concurrent use.
type logTail struct {
	mu   sync.Mutex // protects text
	text []byte
}

// Write implements io.Writer.
func (t *logTail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.text = append(t.text, p...); len(t.text) > 2*maxTail {
		t.text = append(make([]byte, 0, 2*maxTail), t.text[len(t.text)-maxTail:]...)
	}
	return len(p), nil
}

// bytes returns the most recent complete lines, at most maxTail bytes.
func (t *logTail) bytes() []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	text := t.text
	if len(text) > maxTail {
		text = text[len(text)-maxTail:]
		text = text[bytes.IndexByte(text, '\n')+1:]
	}
	return bytes.Clone(text)
}
