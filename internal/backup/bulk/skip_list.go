package bulk

import (
	"github.com/meshkv/meshkv/internal/backup/repair"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// maxListedSkips is how many keys a SkipList names for each reason, unless it lists all.
const maxListedSkips = 10

// A SkipList tells the user which keys of a keyspace a repair has left alone.
type SkipList struct {
	target *Target
	all    bool
	counts map[undo.Reason]int
}

// SkipList returns a list that names every key if all is true. The caller must Close it.
func (t *Target) SkipList(all bool) *SkipList {
	return &SkipList{target: t, all: all, counts: make(map[undo.Reason]int)}
}

// Add reports one key.
func (l *SkipList) Add(key string, why undo.Reason) {
	l.counts[why]++
	l.target.Conn.addSkip(l.target.Name(), key, why)
	if l.all || l.counts[why] <= maxListedSkips {
		l.target.Conn.Notef("%s: skipped %q: %s", l.target.Name(), key, why)
	}
}

func (c *Conn) addSkip(keyspace, key string, why undo.Reason) {
	c.skipsMu.Lock()
	defer c.skipsMu.Unlock()
	c.skips.Add(keyspace, key, why)
}

// TakeSkips returns the keys that were added to the skip lists of c since the last call.
func (c *Conn) TakeSkips() (skips repair.Skips) {
	c.skipsMu.Lock()
	defer c.skipsMu.Unlock()
	skips, c.skips = c.skips, nil
	return skips
}

// Close reports how many keys Add has not named.
func (l *SkipList) Close() {
	omitted := 0
	for _, n := range l.counts {
		omitted += max(n-maxListedSkips, 0)
	}
	if omitted > 0 && !l.all {
		l.target.Conn.Notef("%s: skipped %s more; a dry run lists them all", l.target.Name(), display.Thousands(omitted))
	}
}
