package system

import (
	"strings"
	"testing"

	"github.com/meshkv/meshkv/node/holdings"
)

func TestParseID(t *testing.T) {
	for _, c := range []struct {
		text string
		id   holdings.ID
		ok   bool
	}{
		{"a", holdings.ID{Name: "a", Gen: 0}, true},
		{"a#1", holdings.ID{Name: "a", Gen: 1}, true},
		{"_members", holdings.ID{Name: "_members", Gen: 0}, true},
		{"a#0", holdings.ID{}, false},
		{"a#01", holdings.ID{}, false},
		{"a#", holdings.ID{}, false},
		{"a#1#2", holdings.ID{}, false},
		{"_other", holdings.ID{}, false},
		{"", holdings.ID{}, false},
		{strings.Repeat("a", 64), holdings.ID{}, false},
	} {
		id, err := ParseID(c.text)
		if (err == nil) != c.ok || c.ok && (id != c.id || id.String() != c.text) {
			t.Errorf("%q: got %+v, %v", c.text, id, err)
		}
	}
}
