package swim

import (
	"bytes"
	"context"
	"log"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	maxWarnings = 10 // maximum warnings per second, for serf and memberlist together; any remote host can provoke warnings
	// repeatWindow is how long similar warnings are suppressed after one has been
	// logged.
	repeatWindow     = 10 * time.Minute
	maxRepeatEntries = 64 // maximum number of distinct warnings tracked for suppression
)

// libraryLog is an io.Writer that forwards the log output of serf and memberlist to
// slog. Their lines start with a level in brackets. Routine events, such as an
// unanswered ping or a refuted suspicion, are demoted to Debug, because the Host
// logs membership changes itself.
type libraryLog struct {
	log          *slog.Logger
	count        *Counters
	ackedOverTCP func(name string)
	quiet        atomic.Bool // set during shutdown to demote all lines to Debug

	mu      sync.Mutex // protects the fields below
	second  int64
	logged  int // number of warnings in the current second
	repeats repeatFilter
}

func (l *libraryLog) logger() *log.Logger { return log.New(l, "", 0) }

// routine lists the prefixes of warnings and errors that are demoted to Debug.
var routine = [...]string{
	"memberlist: Failed fallback TCP ping", "memberlist: Push/Pull with", "memberlist: Failed to send",
	"memberlist: Conflicting address", "memberlist: Failed to receive", "memberlist: failed to receive",
	"memberlist: Failed to read", "memberlist: Failed to push local state", "memberlist: Failed to decode ping",
	"memberlist: Refuting", "memberlist: Got ping for unexpected node", "memberlist: Failed to forward",
	"serf: Shutdown without a Leave", "serf: Name conflict", "serf: reply for non-running query",
	"serf: Failed to re-join any previously known node", tcpOnly,
}

// memberlist exposes these events only as log lines, which start as follows.
const (
	tcpOnly    = "memberlist: Was able to connect to " // the member whose name follows answered a ping over TCP but not UDP
	queueFull  = "memberlist: handler queue full"      // a message was dropped
	suspicion  = "memberlist: Suspect "                // a member did not answer this node's ping
	refutation = "memberlist: Refuting a "             // this node refuted a report that it is suspect or dead
)

func (l *libraryLog) Write(line []byte) (int, error) {
	level, msg := slog.LevelDebug, string(bytes.TrimSpace(line))
	if name, rest, ok := strings.Cut(msg, "] "); ok && strings.HasPrefix(name, "[") {
		msg = rest
		switch name[1:] {
		case "ERR", "ERROR", "WARN":
			level = slog.LevelWarn
		}
	}
	for _, r := range routine {
		if strings.HasPrefix(msg, r) {
			level = slog.LevelDebug
		}
	}
	l.observe(msg)
	var suppressed int
	if level > slog.LevelDebug {
		admitted := false
		if !l.quiet.Load() {
			suppressed, admitted = l.admit(time.Now(), msg)
		}
		if !admitted {
			level = slog.LevelDebug
		}
	}
	ctx := context.Background()
	if l.log.Enabled(ctx, level) {
		attrs := []slog.Attr{slog.String("message", msg[:min(len(msg), 512)])}
		if suppressed > 0 {
			attrs = append(attrs, slog.Int("more_like_it", suppressed))
		}
		l.log.LogAttrs(ctx, level, "message from the membership library (serf or memberlist)", attrs...)
	}
	return len(line), nil
}

// observe handles the event that a log message reports, if any.
func (l *libraryLog) observe(msg string) {
	switch {
	case strings.HasPrefix(msg, tcpOnly):
		name, _, _ := strings.Cut(msg[len(tcpOnly):], " ")
		l.ackedOverTCP(name)
	case strings.HasPrefix(msg, queueFull):
		l.count.MessagesDropped.Add(1)
	case strings.HasPrefix(msg, suspicion):
		l.count.Suspicions.Add(1)
	case strings.HasPrefix(msg, refutation):
		l.count.Refutations.Add(1)
	}
}

// admit reports whether to log a warning, and how many similar warnings were suppressed
// since the last one.
func (l *libraryLog) admit(now time.Time, msg string) (suppressed int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if suppressed, ok = l.repeats.allow(now, msg); ok {
		if second := now.Unix(); second != l.second {
			l.second, l.logged = second, 0
		}
		l.logged++
		ok = l.logged <= maxWarnings
	}
	if !ok {
		l.count.WarningsDropped.Add(1)
	}
	return suppressed, ok
}

// repeatFilter suppresses repeated warnings, which recur for as long as their cause
// lasts. It is keyed by the log line with its digits removed.
type repeatFilter map[string]*repeatEntry

type repeatEntry struct {
	logged     time.Time
	suppressed int // number of similar lines suppressed since this line was last logged
}

// allow reports whether to log line, and how many similar lines were suppressed before
// it.
func (k *repeatFilter) allow(now time.Time, line string) (suppressed int, ok bool) {
	if *k == nil {
		*k = make(repeatFilter)
	}
	name := strings.Map(func(r rune) rune {
		if '0' <= r && r <= '9' {
			return -1
		}
		return r
	}, line[:min(len(line), 256)])
	entry := (*k)[name]
	switch {
	case entry == nil && len(*k) >= maxRepeatEntries: // table full: do not track the line; maxWarnings still limits it
		for other, o := range *k {
			if now.Sub(o.logged) >= repeatWindow {
				delete(*k, other)
			}
		}
		return 0, true
	case entry == nil:
		entry = &repeatEntry{}
		(*k)[name] = entry
	case now.Sub(entry.logged) < repeatWindow:
		entry.suppressed++
		return 0, false
	}
	suppressed = entry.suppressed
	*entry = repeatEntry{logged: now}
	return suppressed, true
}
