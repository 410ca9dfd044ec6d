package keyspace

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestCachedNextDueFollowsChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, exchange := linkedPair(t, dueEnv("a", incA), dueEnv("b", incB))
		check := func(when string) {
			t.Helper()
			for _, k := range []*Keyspace{a, b} {
				if got, want := k.CachedNextDue(time.Now()), k.NextDue(time.Now()); !got.Equal(want) {
					t.Errorf("%s: %s is due in %v, want %v", when, k.env.Name, time.Until(got), time.Until(want))
				}
			}
		}
		a.Tick(time.Now())
		b.Tick(time.Now())
		exchange()
		check("idle")
		put(t, a, "k", "v", nil)
		check("after a write")
		exchange()
		check("after a frame")
	})
}
