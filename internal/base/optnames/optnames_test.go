package optnames

import (
	"errors"
	"testing"
)

func TestTable(t *testing.T) {
	table := New(map[string]string{"--init": "Init", "--join": "Join", "--join TOKEN": "a token in Join", "'meshkv restore'": "Restore"})
	for text, want := range map[string]string{
		"--init or --join":           "Init or Join",
		"use --join TOKEN (--init)":  "use a token in Join (Init)",
		"run 'meshkv restore' again": "run Restore again",
		"--initial --join-all":       "--initial --join-all",
		`name "a \" --init": --init`: `name "a \" --init": Init`,
		"open /data/--init":          "open /data/--init",
		"run 'meshkv agent --init'":  "run 'meshkv agent --init'",
	} {
		original := errors.New(text)
		err := table.Error(original)
		if err.Error() != want || !errors.Is(err, original) || Original(err) != original {
			t.Errorf("%s: got %q, want %q, wrapping the original", text, err, want)
		}
	}
	if err := table.Error(nil); err != nil {
		t.Errorf("nil became %v", err)
	}
}
