// Package audit writes the audit log of a secured cluster, which records administrative
// changes and denied requests as one JSON object per line. The log never contains keys,
// values or secrets.
//
// Events that a client can trigger at will are aggregated: the first is written at
// once, and repeats within the next minute are written as one line with a count.
package audit

import (
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"sync"
	"time"
)

const (
	// maxBytes is the size at which the file is rotated. One old file is kept, with the
	// suffix ".1".
	maxBytes = 64 << 20
	// aggregateWindow is how long repeats of an event are counted before the count is
	// written.
	aggregateWindow = time.Minute
	// maxDenied limits how many distinct denied requests are tracked for aggregation at a
	// time, and maxPerClient is the same limit per client. Further denials are counted in
	// one catch-all event, per client or overall. Without these limits, a flood of denials
	// could rotate all other events out of the log.
	maxDenied    = 1024
	maxPerClient = 16
	// otherCalls is the value of Event.Call in the catch-all event, which counts the
	// denials beyond the limits above.
	otherCalls = "others"
)

// An Event is one line of the audit log.
type Event struct {
	Time     time.Time `json:"time"`
	Client   string    `json:"client,omitempty"`
	Via      string    `json:"via,omitempty"`     // how the caller authenticated: socket, local, token, certificate or node
	Address  string    `json:"address,omitempty"` // the caller's network address
	Call     string    `json:"call"`
	Keyspace string    `json:"keyspace,omitempty"`
	Subject  string    `json:"subject,omitempty"` // the node or client that the call affects
	Detail   string    `json:"detail,omitempty"`  // the call's arguments, such as the permissions to grant
	Outcome  string    `json:"outcome"`           // done, denied or failed
	Count    int       `json:"count,omitempty"`   // for an aggregated event, how many occurrences this line represents
}

// A Log appends events to a file. A nil *Log discards them. It is safe for concurrent
// use.
type Log struct {
	path string
	log  *slog.Logger

	mu        sync.Mutex // protects the fields below
	file      *os.File
	size      int64
	broken    bool // the last write failed, and the failure has been logged
	counts    map[Event]*aggregate
	perClient map[string]int // number of entries in counts, by client
}

// An aggregate counts the repeats of an event that have not been written yet.
type aggregate struct {
	last    Event     // the latest repeat
	since   time.Time // start of the window
	repeats int       // occurrences since the first one, which was written
}

// Open opens the audit log at path for appending, creating it with mode 0600 if
// necessary. Later write errors are reported to log. If several writes fail in a row,
// only the first failure is reported.
func Open(path string, log *slog.Logger) (*Log, error) {
	l := &Log{path: path, log: log, counts: make(map[Event]*aggregate), perClient: make(map[string]int)}
	return l, l.open()
}

func (l *Log) open() error {
	f, err := os.OpenFile(l.path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err != nil {
		return errors.Join(err, f.Close())
	}
	l.file, l.size = f, info.Size()
	return nil
}

// Note writes an event immediately.
func (l *Log) Note(e Event) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.flush(e.Time, false)
	l.write(e)
}

// NoteOften writes an event that clients can trigger at will. If an equal event was
// written within the last minute, it only counts the repeat.
func (l *Log) NoteOften(e Event) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.flush(e.Time, false)
	l.count(e, aggregateKey(e))
}

// Deny records a denied request. If an equal denial was written within the last minute,
// it only counts the repeat.
func (l *Log) Deny(e Event) {
	if l == nil {
		return
	}
	e.Outcome = "denied"
	key := aggregateKey(e)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.flush(e.Time, false)
	if l.counts[key] == nil && l.perClient[e.Client] >= maxPerClient {
		e.Call, e.Keyspace, e.Subject, e.Detail = otherCalls, "", "", ""
		key = Event{Client: e.Client, Call: otherCalls, Outcome: e.Outcome}
	}
	if l.counts[key] == nil && len(l.counts) >= maxDenied {
		key = Event{Call: otherCalls, Outcome: e.Outcome}
		e = Event{Time: e.Time, Call: otherCalls, Outcome: e.Outcome}
	}
	l.count(e, key)
}

// aggregateKey returns e without the fields that are ignored when events are compared
// for aggregation.
func aggregateKey(e Event) Event {
	e.Time, e.Address, e.Count = time.Time{}, "", 0
	return e
}

// count writes e if it is the first event with this key in the current window, and
// counts it otherwise.
func (l *Log) count(e, key Event) {
	if c := l.counts[key]; c != nil {
		c.last, c.repeats = e, c.repeats+1
		return
	}
	l.counts[key] = &aggregate{since: e.Time}
	l.perClient[key.Client]++
	e.Count = 1
	l.write(e)
}

// flush writes and removes the aggregates whose window has ended. If the argument all
// is true, it flushes every aggregate.
func (l *Log) flush(now time.Time, all bool) {
	for key, c := range l.counts {
		if !all && now.Sub(c.since) < aggregateWindow {
			continue
		}
		delete(l.counts, key)
		if l.perClient[key.Client]--; l.perClient[key.Client] == 0 {
			delete(l.perClient, key.Client)
		}
		if c.repeats > 0 {
			c.last.Count = c.repeats
			l.write(c.last)
		}
	}
}

func (l *Log) write(e Event) {
	line, err := json.Marshal(e)
	if err == nil && l.size+int64(len(line)) >= maxBytes {
		err = errors.Join(l.file.Close(), os.Rename(l.path, l.path+".1"), l.open())
	}
	if err == nil {
		var n int
		n, err = l.file.Write(append(line, '\n'))
		l.size += int64(n)
	}
	if err != nil && !l.broken {
		l.log.Error("cannot write the audit log", "err", err)
	}
	l.broken = err != nil
}

// Close writes the pending counts and closes the file. The log must not be used
// afterwards.
func (l *Log) Close() error {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.flush(time.Time{}, true)
	return l.file.Close()
}
