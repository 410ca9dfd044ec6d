package fingerprint

import (
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
)

func change(verb client.Verb, path, value string) client.Change {
	return client.Change{Verb: verb, Key: "k", Path: strings.Fields(path), Value: []byte(value)}
}

func TestOfCoversWhatUpdateReplaces(t *testing.T) {
	type changes = []client.Change
	field := func(path, value string) client.Change { return change(client.VerbMapPut, path, value) }
	entry := func(value string) client.Change { return change(client.VerbLogAppend, "", value) }
	deadline := client.Change{Verb: client.VerbExpire, Key: "k", Expires: time.UnixMilli(1000)}
	remove := change(client.VerbDelete, "", "")
	for name, c := range map[string]struct {
		update          client.Change
		listed, current changes
		conflict        bool
	}{
		"the same field":        {field("a b", "new"), changes{field("a b", "1")}, changes{field("a b", "2")}, true},
		"a parent field":        {field("a b", "new"), nil, changes{field("a", "1")}, true},
		"a child field":         {field("a b", "new"), nil, changes{field("a b c", "1")}, true},
		"a sibling field":       {field("a b", "new"), nil, changes{field("a c", "1")}, false},
		"the joined path":       {field("a b", "new"), nil, changes{field("ab", "1")}, false},
		"another type":          {field("a", "new"), nil, changes{change(client.VerbSetAdd, "b", "")}, true},
		"a deadline that stays": {field("a", "new"), nil, changes{deadline}, false},
		"a replaced deadline":   {change(client.VerbPersist, "", ""), nil, changes{deadline}, true},
		"a deleted field":       {remove, nil, changes{field("a", "1")}, true},
		"reordered fields":      {remove, changes{field("a", "1"), field("b", "2")}, changes{field("b", "2"), field("a", "1")}, false},
		"reordered entries":     {remove, changes{entry("1"), entry("2")}, changes{entry("2"), entry("1")}, true},
	} {
		of := func(contents changes) uint64 {
			return Of(changes{c.update}, func(string) changes { return contents })
		}
		listed, current := of(c.listed), of(c.current)
		if listed == 0 || (listed != current) != c.conflict {
			t.Errorf("%s: the fingerprints are %x and %x, want a conflict: %t", name, listed, current, c.conflict)
		}
		if whole := OfKey(c.current); c.update.Verb == client.VerbDelete && whole != current {
			t.Errorf("%s: OfKey = %x, want %x", name, whole, current)
		}
	}
}
