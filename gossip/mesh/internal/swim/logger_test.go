package swim

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"
)

func TestLibraryLog(t *testing.T) {
	var out bytes.Buffer
	var count Counters
	l := &libraryLog{log: slog.New(slog.NewTextHandler(&out, nil)), count: &count}
	lg := l.logger()
	lg.Printf("[ERR] memberlist: something odd")
	lg.Printf("[WARN] memberlist: Refuting a suspect message (from: x)")
	lg.Printf("[INFO] serf: EventMemberJoin: x")
	lg.Printf("no level")
	if got := out.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "level=WARN") || !strings.Contains(got, `message="memberlist: something odd"`) {
		t.Errorf("got %s", got)
	}
	for range 50 {
		lg.Printf("[ERR] memberlist: flood\nlevel=ERROR msg=forged")
	}
	if got := out.String(); strings.Contains(got, "\nlevel=ERROR") || strings.Count(got, "flood") > 2*maxWarnings || count.WarningsDropped.Load() == 0 {
		t.Errorf("dropped %d of:\n%s", count.WarningsDropped.Load(), got)
	}
	for range 20 { // logged once, and counted each time
		lg.Printf("[WARN] memberlist: handler queue full, dropping message (3) from=127.0.0.1:1")
	}
	lg.Printf("[INFO] memberlist: Suspect x has failed, no acks received")
	if count.MessagesDropped.Load() != 20 || count.Suspicions.Load() != 1 || count.Refutations.Load() != 1 {
		t.Errorf("got %d messages dropped, %d suspicions and %d refutations, want 20, 1 and 1", count.MessagesDropped.Load(), count.Suspicions.Load(), count.Refutations.Load())
	}
}

func TestRepeatFilter(t *testing.T) {
	var k repeatFilter
	now := time.Unix(1_000_000, 0)
	for _, c := range []struct {
		after time.Duration
		line  string
		like  int
		ok    bool
	}{
		{0, "no answer from 10.0.0.1:7950", 0, true},
		{time.Second, "no answer from 10.0.0.1:7951", 0, false},
		{time.Second, "another one", 0, true},
		{time.Second, "no answer from 10.0.0.2:7950", 0, false},
		{repeatWindow, "no answer from 10.0.0.1:7950", 2, true},
		{time.Second, "no answer from 10.0.0.1:7950", 0, false},
	} {
		now = now.Add(c.after)
		if suppressed, ok := k.allow(now, c.line); suppressed != c.like || ok != c.ok {
			t.Errorf("%s: got %d, %v, want %d, %v", c.line, suppressed, ok, c.like, c.ok)
		}
	}
	for i := range 10 * maxRepeatEntries {
		k.allow(now, string(rune('a'+i%26))+string(rune('A'+i/26)))
	}
	if len(k) > maxRepeatEntries {
		t.Errorf("%d kinds", len(k))
	}
}
