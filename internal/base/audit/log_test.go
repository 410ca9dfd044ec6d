package audit

import (
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
)

func read(t *testing.T, path string) (events []Event) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(b)) {
		var e Event
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		events = append(events, e)
	}
	return events
}

// Equal denials are aggregated regardless of the caller's address, and none is lost.
func TestDenialsAreCounted(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	l, err := Open(path, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	deny := func(client string, after time.Duration) {
		l.Deny(Event{Time: now.Add(after), Client: client, Call: "get", Keyspace: "k", Address: after.String()})
	}
	deny("a", 0)
	deny("a", time.Second)
	deny("a", 2*time.Second)
	deny("b", 3*time.Second)
	l.Note(Event{Time: now.Add(2 * time.Minute), Call: "leave", Outcome: "done"})
	deny("a", 2*time.Minute)
	deny("a", 2*time.Minute)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, e := range read(t, path) {
		got = append(got, strings.Repeat(e.Client+e.Call[:1], max(e.Count, 1)))
	}
	if text := strings.Join(got, " "); text != "ag bg agag l ag ag" {
		t.Errorf("got %q", text)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("mode %v, %v", info.Mode(), err)
	}
}

// Frequent events are aggregated, and a flood of denials does not merge them into the
// catch-all event.
func TestNoteOften(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	l, err := Open(path, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	for i := range 2 * maxDenied {
		l.Deny(Event{Client: "a", Call: "get", Keyspace: strconv.Itoa(i)})
	}
	const all = 1000
	for range all {
		l.NoteOften(Event{Client: "a", Call: "sign in", Outcome: "done"})
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	lines, count := 0, 0
	for _, e := range read(t, path) {
		if e.Client == "a" && e.Call == "sign in" && e.Outcome == "done" {
			lines, count = lines+1, count+e.Count
		}
	}
	if lines != 2 || count != all {
		t.Errorf("got %d lines for %d events, want 2 lines for %d", lines, count, all)
	}
	var none *Log
	none.NoteOften(Event{})
}

// A flood of denials produces a bounded number of lines, so it cannot rotate other
// events out of the log.
func TestManyDenials(t *testing.T) {
	t.Run("one client", func(t *testing.T) { manyDenials(t, maxPerClient+2, func(int) string { return "a" }) })
	t.Run("many clients", func(t *testing.T) { manyDenials(t, maxDenied+2, strconv.Itoa) })
}

func manyDenials(t *testing.T, lines int, client func(int) string) {
	path := filepath.Join(t.TempDir(), "audit.log")
	l, err := Open(path, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	const all = 3 * maxDenied
	for i := range all {
		l.Deny(Event{Client: client(i), Call: "get", Keyspace: strconv.Itoa(i)})
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	events, count := read(t, path), 0
	for _, e := range events {
		count += e.Count
	}
	if len(events) > lines || count != all {
		t.Errorf("got %d lines for %d denials, want at most %d lines for %d", len(events), count, lines, all)
	}
}

func TestRotation(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	if err := os.WriteFile(path, make([]byte, maxBytes), 0o600); err != nil {
		t.Fatal(err)
	}
	l, err := Open(path, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	l.Note(Event{Call: "leave", Outcome: "done"})
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path + ".1"); err != nil || info.Size() != maxBytes || len(read(t, path)) != 1 {
		t.Errorf("want a full rotated file and one event in the new file; stat error: %v", err)
	}
	var none *Log
	none.Note(Event{})
	none.Deny(Event{})
}
