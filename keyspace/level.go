package keyspace

import (
	"sync/atomic"
	"time"
)

// levelTTL is how long a keyspace caches the result of Env.Level, which scans all members.
const levelTTL = 100 * time.Millisecond

// A levelCache caches the protocol level of a keyspace's members. It is safe for concurrent use.
type levelCache struct {
	env      *Env
	keyspace string
	last     atomic.Pointer[levelCheck] // nil until Env.Level has been called
}

// A levelCheck is a result of Env.Level.
type levelCheck struct {
	at    time.Time
	level int
}

// atLeast reports whether every member is known to support level. It must be called without the keyspace's lock.
func (l *levelCache) atLeast(level int, now time.Time) bool {
	if l.env.Level == nil {
		return true
	}
	last := l.last.Load()
	if last == nil || now.Sub(last.at).Abs() >= levelTTL {
		last = &levelCheck{now, l.env.Level(l.keyspace)}
		l.last.Store(last)
	}
	return last.level >= level
}
