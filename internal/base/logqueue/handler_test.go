package logqueue

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A pausedWriter blocks until resume is closed.
type pausedWriter struct {
	resume chan struct{}
	text   strings.Builder
}

func (w *pausedWriter) Write(p []byte) (int, error) {
	<-w.resume
	return w.text.Write(p)
}

func TestHandlerOutlastsStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &pausedWriter{resume: make(chan struct{})}
		h := NewHandler(slog.NewTextHandler(out, nil))
		log, began := slog.New(h).With("node", "a"), time.Now()
		log.Info("first")
		peers := []string{"b"}
		log.Info("second", "peers", peers)
		peers[0] = "modified"
		for range maxRecords + 9 {
			log.Info("more")
		}
		if waited := time.Since(began); waited != stallAfter {
			t.Errorf("logging waited for %v, want %v", waited, stallAfter)
		}
		close(out.resume)
		h.Flush(FlushTimeout)
		log.Info("last") // is written before Info returns
		for _, want := range []string{"msg=second node=a peers=[b]", "lines=10", "msg=last"} {
			if !strings.Contains(out.text.String(), want) {
				t.Errorf("the log lacks %q", want)
			}
		}
	})
}
