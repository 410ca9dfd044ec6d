package keypath

import (
	"errors"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
)

func TestParse(t *testing.T) {
	long := strings.Repeat("k", client.MaxKey)
	for _, c := range []struct {
		name, arg, keyspace, key string
		ok                       bool
	}{
		{"plain", "nodes/host-1", "nodes", "host-1", true},
		{"slashes belong to the key", "a/b//c/", "a", "b//c/", true},
		{"key begins with a slash", "a//b", "a", "/b", true},
		{"any bytes", "a/\xff\x01 ", "a", "\xff\x01 ", true},
		{"longest key", "a/" + long, "a", long, true},
		{"key too long", "a/" + long + "k", "", "", false},
		{"no key", "a/", "", "", false},
		{"no slash", "a", "", "", false},
		{"no keyspace", "/a", "", "", false},
		{"empty", "", "", "", false},
		{"capital", "A/b", "", "", false},
		{"system", "_members/b", "_members", "b", true},
		{"eventual data beside a strong keyspace", "locks~eventual/b", "locks~eventual", "b", true},
		{"another suffix", "locks~other/b", "", "", false},
		{"not of the system", "_x/b", "", "", false},
		{"longest keyspace", strings.Repeat("a", 63) + "/b", strings.Repeat("a", 63), "b", true},
		{"keyspace too long", strings.Repeat("a", 64) + "/b", "", "", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			keyspace, key, err := Parse(c.arg)
			if keyspace != c.keyspace || key != c.key || (err == nil) != c.ok {
				t.Errorf("got %q, %q, %v; want %q, %q, ok %v", keyspace, key, err, c.keyspace, c.key, c.ok)
			}
			if usage := (*usererr.UsageError)(nil); err != nil && !errors.As(err, &usage) {
				t.Errorf("got %v, want a usage error", err)
			}
		})
	}
}
