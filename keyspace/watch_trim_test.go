package keyspace

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/keyspace/feed"
)

// A minute after a burst that no watch has seen, the keyspace has dropped most of its change
// log, and History still reports the latest changes.
func TestTickTrimsTheChangeLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := openEmpty(testEnv())
		for range feed.MaxChanges {
			put(t, k, "other", "", nil)
		}
		put(t, k, "k", "first", nil)
		put(t, k, "k", "second", nil)
		time.Sleep(time.Minute)
		k.Tick(time.Now())
		if got := k.feed.Last() - k.feed.Oldest(); got > feed.MaxChanges/8 {
			t.Errorf("the log still has %d changes", got)
		}
		if lines, h := historyLines(t, k, "k", nil); len(h.Events) != 2 {
			t.Errorf("got the history %q, want both puts", lines)
		}
	})
}
