// Package optnames rewords errors for the users of a Go API.
//
// Code that is shared by the CLI and a library names options by their flags, such as
// --data-dir. The library passes its errors through a [Table], so that they name Go fields
// instead. The CLI recovers the flags with [Original].
package optnames

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// A Table replaces flags in messages with Go names. It is safe for concurrent use.
type Table struct {
	names   map[string]string
	pattern *regexp.Regexp
}

// New returns a table that replaces each key of names with its value. A key is a flag,
// or a phrase that contains a flag. A key matches only at the start of a word, and the
// longest match wins.
//
// Three things are never replaced: flags that are not in names, user input in double
// quotes, and meshkv commands in single quotes.
func New(names map[string]string) *Table {
	keys := slices.SortedFunc(maps.Keys(names), func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	for i, key := range keys {
		keys[i] = regexp.QuoteMeta(key)
	}
	const quoted = `"(?:[^"\\]|\\.)*"|'meshkv [^']*'`
	return &Table{names, regexp.MustCompile(`(?:^|[ (])(?:` + strings.Join(keys, "|") + `)[\w-]*|` + quoted)}
}

// Text returns s with Go names in place of flags.
func (t *Table) Text(s string) string {
	return t.pattern.ReplaceAllStringFunc(s, func(match string) string {
		key := strings.TrimLeft(match, " (")
		if name, ok := t.names[key]; ok {
			return match[:len(match)-len(key)] + name
		}
		return match
	})
}

// Error returns an error that wraps err, and whose message names Go fields instead of
// flags. It returns err itself if err is nil or mentions no flag.
func (t *Table) Error(err error) error {
	if err == nil {
		return nil
	}
	if text := t.Text(err.Error()); text != err.Error() {
		return &reworded{text, err}
	}
	return err
}

// Original undoes [Table.Error]. It returns any other error unchanged.
func Original(err error) error {
	if r, ok := err.(*reworded); ok {
		return r.original
	}
	return err
}

type reworded struct {
	text     string
	original error
}

func (e *reworded) Error() string { return e.text }
func (e *reworded) Unwrap() error { return e.original }
