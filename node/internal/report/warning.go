package report

import (
	"fmt"
	"strings"
)

// MaxWarnings is the largest number of warnings that a node reports at once.
const MaxWarnings = 50

// A Warning describes one condition that needs an operator's attention.
type Warning struct {
	// Key identifies the condition. It stays the same while the condition lasts, even if
	// Text changes. The part before the first ": " is visible in the API; see Cause.
	Key string
	// Text says what is wrong and how to fix it.
	Text string
}

// Warn returns a warning with the given key and text.
func Warn(key, text string) Warning { return Warning{key, text} }

// Warnf is like Warn, but formats the text with [fmt.Sprintf].
func Warnf(key, format string, args ...any) Warning {
	return Warning{key, fmt.Sprintf(format, args...)}
}

// Cause returns the key up to its first ": ". It appears in client.Diagnosis.Causes,
// where "meshkv doctor" and other programs match on it.
func (w Warning) Cause() string {
	cause, _, _ := strings.Cut(w.Key, ": ")
	return cause
}

// maxListed is the number of names after which List truncates.
const maxListed = 10

// List joins names with commas. It truncates a long list with "and N more".
func List(names []string) string {
	text := strings.Join(names[:min(len(names), maxListed)], ", ")
	if over := len(names) - maxListed; over > 0 {
		text += fmt.Sprintf(" and %d more", over)
	}
	return text
}
