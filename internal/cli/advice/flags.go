package advice

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/meshkv/meshkv/internal/base/spelling"
)

// flagSynonyms maps flags that users know from other tools to those that may replace them.
var flagSynonyms = map[string][]string{
	"endpoint": {"addr"}, "endpoints": {"addr"}, "host": {"addr"}, "server": {"addr"}, "url": {"addr"}, "http-addr": {"addr"}, "address": {"addr", "bind"},
	"port": {"addr", "bind"}, "listen": {"bind"}, "recurse": {"prefix"}, "recursive": {"prefix"}, "force": {"yes"}, "y": {"yes"},
	"token": {"token-file"}, "format": {"output"}, "write-out": {"output"}, "dir": {"data-dir"}, "node": {"name"},
	"retry-join": {"join"}, "expire": {"ttl", "valid"}, "ttl": {"valid"},
}

// Flag returns the name among flags that the user probably meant by typed, or "". Names have no
// leading dashes.
func Flag(typed string, flags []string) string {
	for _, name := range append([]string{typed}, flagSynonyms[typed]...) {
		if slices.Contains(flags, name) {
			return name
		}
	}
	if name := spelling.Nearest(typed, flags); name != "" {
		return name
	}
	if i := slices.IndexFunc(flags, func(name string) bool { return len(typed) > 2 && strings.HasPrefix(name, typed) }); i >= 0 {
		return flags[i]
	}
	return ""
}

// Duration suggests a valid duration in place of the invalid text.
func Duration(text string) string {
	unit := strings.TrimLeft(text, "0123456789")
	n, err := strconv.ParseUint(strings.TrimSuffix(text, unit), 10, 16)
	switch unit = strings.ToLower(strings.TrimSpace(unit)); {
	case err != nil:
	case unit == "":
		return fmt.Sprintf("it has no unit: write %ds for seconds, %dm for minutes", n, n)
	case strings.HasPrefix("days", unit):
		return fmt.Sprintf("hours are the largest unit: write %dh", 24*n)
	}
	return "write 500ms, 30s, 5m or 24h"
}
