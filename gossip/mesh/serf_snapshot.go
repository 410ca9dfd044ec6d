package mesh

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"
	"strings"
)

const maxSnapshot = 4 << 20 // read limit; version 0.1 compacts its snapshot at a far smaller size

// readSnapshot reads the serf snapshot written by version 0.1. It returns the last
// known addresses of the most recently listed members, at most maxFormer of them. Dead
// members are included, because a node that restarts at the end of a partition has
// marked all other members as dead. Malformed lines are ignored, and a missing file is
// treated as empty.
func readSnapshot(path string) ([]formerMember, error) {
	text, err := readText(path, maxSnapshot)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errPartialRead) {
		return nil, fmt.Errorf("mesh: read the member list that meshkv version 0.1 saved: %w", err)
	}
	var known []formerMember
	for line := range strings.Lines(text) {
		rest, ok := strings.CutPrefix(strings.TrimSpace(line), "alive: ")
		name, addr, found := strings.CutLast(rest, " ")
		if !ok || !found || name == "" {
			continue
		}
		if _, err := netip.ParseAddrPort(addr); err != nil || len(name) > maxName {
			continue
		}
		known = slices.DeleteFunc(known, func(o formerMember) bool { return o.name == name })
		if len(known) == maxFormer {
			known = slices.Delete(known, 0, 1)
		}
		known = append(known, formerMember{name: name, addr: addr})
	}
	return known, nil
}
