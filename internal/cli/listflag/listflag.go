// Package listflag defines flags whose values are lists.
package listflag

import (
	"encoding/csv"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// Define is like [pflag.FlagSet.StringSliceVar], but newlines separate entries as commas do.
// pflag ignores all lines but the first, and so most of a value such as "$(cat hosts.txt)".
func Define(flags *pflag.FlagSet, p *[]string, name string, value []string, usage string) {
	flags.StringSliceVar(p, name, value, usage)
	f := flags.Lookup(name)
	f.Value = list{f.Value}
	if len(value) == 0 {
		f.DefValue = "" // pflag omits the default "[]" from the help only for its own types
	}
}

// Split returns the entries of a list. As in CSV, a quoted entry may contain commas and newlines.
// Several lines probably come from a file, so Split then omits comment lines, indentation and empty entries.
func Split(text string) ([]string, error) {
	r := csv.NewReader(strings.NewReader(strings.TrimPrefix(text, "\ufeff")))
	r.FieldsPerRecord = -1
	hasLines := strings.Contains(strings.TrimSpace(text), "\n")
	if hasLines {
		r.Comment, r.TrimLeadingSpace = '#', true
	}
	lines, err := r.ReadAll()
	if err != nil {
		return nil, err
	}
	if hasLines { // the reader omits only the comments that are not indented
		lines = slices.DeleteFunc(lines, func(line []string) bool { return strings.HasPrefix(line[0], "#") })
	}
	entries := slices.Concat(lines...)
	if hasLines || len(lines) > 1 { // the second line may be only indentation
		for i, entry := range entries {
			entries[i] = strings.TrimSpace(entry)
		}
		entries = slices.DeleteFunc(entries, func(entry string) bool { return entry == "" })
	}
	if len(entries) == 0 && text != "" {
		return nil, errors.New("the list has only blank lines and comments")
	}
	return entries, nil
}

type list struct{ pflag.Value }

func (l list) Set(text string) error {
	entries, err := Split(text)
	if err != nil {
		return err
	}
	for i, entry := range entries {
		entries[i] = `"` + strings.ReplaceAll(entry, `"`, `""`) + `"`
	}
	return l.Value.Set(strings.Join(entries, ","))
}
