package op

import (
	"strings"
	"time"
)

// A stale notice tells a client of the native protocol that its watch may be missing changes,
// because the node is out of contact with its cluster, or that this has ended. It is the reason of
// a heartbeat event, which clients of version 0.4 and earlier ignore.
const (
	stalePrefix = "stale for "
	freshNotice = "fresh"
)

// StaleNotice returns the notice for a watch that has been stale since the given time, which is
// zero if the watch is up to date. The notice has an age, because the client's clock may differ.
func StaleNotice(since, now time.Time) string {
	if since.IsZero() {
		return freshNotice
	}
	return stalePrefix + now.Sub(since).String()
}

// ParseStaleNotice reverses [StaleNotice]. The result ok is false if text is not a notice.
func ParseStaleNotice(text string, now time.Time) (since time.Time, ok bool) {
	age, stale := strings.CutPrefix(text, stalePrefix)
	if d, err := time.ParseDuration(age); stale && err == nil {
		return now.Add(-d), true
	}
	return time.Time{}, text == freshNotice
}
