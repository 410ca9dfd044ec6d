package logqueue

import (
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestStalledReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, out := io.Pipe()
		w := New(out)
		w.ReportTo(slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: slog.LevelError})))
		fmt.Fprintln(w, "first")
		synctest.Wait()
		line := strings.Repeat("x", MaxBytes/4-2) + "\n"
		for range 6 {
			io.WriteString(w, line)
		}
		fmt.Fprintln(w) // would fit
		start := time.Now()
		if w.Flush(); time.Since(start) != FlushTimeout || w.Dropped() != 3 {
			t.Errorf("Flush took %v, and %d lines were dropped; want %v and 3", time.Since(start), w.Dropped(), FlushTimeout)
		}

		go func() {
			w.Flush()
			fmt.Fprintln(w, "last")
			w.Flush()
			out.Close()
		}()
		text, _ := io.ReadAll(r)
		rest, ok := strings.CutPrefix(string(text), "first\n"+strings.Repeat(line, 4))
		if !ok || strings.Count(rest, "\n") != 2 || !strings.HasSuffix(rest, " lines=3\nlast\n") {
			t.Errorf("queued lines intact: %v; then got %.200q, want a report of 3 lines and the last line", ok, rest)
		}

		fmt.Fprintln(w, "to a closed pipe")
		if w.Flush(); w.Dropped() != 4 {
			t.Errorf("after a failed write: %d lines were dropped, want 4", w.Dropped())
		}
	})
}
