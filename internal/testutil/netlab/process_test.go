//go:build linux

package netlab

import (
	"testing"
)

func TestParseStat(t *testing.T) {
	fields := " 1 1 1 0 -1 4194560 1 0 0 0 0 0 0 0 20 0 1 0 9876 1 1"
	start, state, err := parseStat("77 (a) (b c) S" + fields)
	if err != nil || start != 9876 || state != 'S' {
		t.Errorf("parseStat = %d, %c, %v, want 9876, S", start, state, err)
	}
	for _, broken := range []string{"", "77 (a", "77 (a) S 1 2"} {
		if _, _, err := parseStat(broken); err == nil {
			t.Errorf("parseStat(%q) returned no error", broken)
		}
	}
}
