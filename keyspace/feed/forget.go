package feed

// Forget drops the log up to the newest change that replaced or deleted a value of a key for which
// match is true. A watch that is behind that change, or resumes from an earlier cursor, gets a
// resync. The caller must hold the keyspace's mutex.
func (f *Feed) Forget(match func(key string) bool) {
	l := &f.log
	n := l.last.Load()
	for ; n >= l.oldest(); n-- {
		if prev := l.slot(n).prev.Load(); prev != nil && match(prev.Key) {
			break
		}
	}
	// The backlog may have such a change even if the log no longer does.
	f.hub.sched.forgotten.Store(n)
	f.hub.sched.backlog.Store(nil)
	for l.oldest() <= n {
		l.dropOldest()
	}
}
