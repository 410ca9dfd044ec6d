package failpoint

import (
	"errors"
	"testing"
)

func TestParseAction(t *testing.T) {
	for text, want := range map[string]action{
		"kill":    {},
		"kill@3":  {at: 3},
		"error":   {fails: true},
		"error@1": {fails: true, at: 1},
	} {
		if got, err := parseAction(text); err != nil || *got != want {
			t.Errorf("%q: got %+v, %v, want %+v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "die", "kill:5", "kill@", "kill@0", "kill@x", "error:boom", "@1"} {
		if _, err := parseAction(text); !errors.Is(err, errSetting) {
			t.Errorf("%q: %v, want an error", text, err)
		}
	}
}
