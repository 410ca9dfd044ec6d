package feed

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
)

// During a burst of changes, writers do no routing, even if no watch matches the
// changes. A watch still receives the next matching change within one window.
func TestWritersSkipRoutingDuringBurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newFakeKeyspace()
		defer k.Close()
		w := mustWatch(t, k, "quiet/", &client.WatchOptions{UpdatesOnly: true})
		defer w.Close()
		next(t, w)
		for i := range 2 * burstChanges { // no time passes between these writes
			put(t, k, fmt.Sprint("others/", i), "v")
		}
		routed := k.hub.routed.Load()
		put(t, k, "quiet/a", "v")
		if now := k.hub.routed.Load(); now != routed {
			t.Errorf("the writer routed up to change %d, want %d as before", now, routed)
		}
		began := time.Now()
		if ev := next(t, w); ev.Entry.Key != "quiet/a" {
			t.Errorf("got a %s of %q, want quiet/a", ev.Type, ev.Entry.Key)
		}
		if d := time.Since(began); d > maxWindow {
			t.Errorf("got the event after %v, want at most %v", d, maxWindow)
		}
		time.Sleep(time.Second)
		put(t, k, "quiet/b", "v")
		if k.hub.routed.Load() != k.log.last.Load() {
			t.Errorf("routed up to change %d, want %d", k.hub.routed.Load(), k.log.last.Load())
		}
	})
}

// All watches of a prefix are woken, even if that takes many wake batches.
func TestManyWatchesOfOnePrefixAreWoken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newFakeKeyspace()
		defer k.Close()
		const watches = 10*wakeBatch + 1
		received := make(chan string, watches)
		for range watches {
			w := mustWatch(t, k, "", &client.WatchOptions{UpdatesOnly: true})
			next(t, w)
			go func() {
				defer w.Close()
				ev, err := w.Next(t.Context())
				received <- fmt.Sprint(ev.Entry.Key, err)
			}()
		}
		synctest.Wait()
		put(t, k, "a", "v")
		for range watches {
			if got := <-received; got != "a<nil>" {
				t.Errorf("got %s, want a<nil>", got)
			}
		}
	})
}

// A window ends early when the log is about to drop unrouted changes, however long the
// window has become.
func TestWindowEndsBeforeLogOverflows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newFakeKeyspace()
		defer k.Close()
		w := mustWatch(t, k, "", &client.WatchOptions{UpdatesOnly: true})
		defer w.Close()
		next(t, w)
		for i := range 2 * burstChanges {
			put(t, k, fmt.Sprint(i), "v")
			next(t, w)
		}
		k.hub.mu.Lock()
		k.hub.woken = 1000
		k.hub.mu.Unlock()
		synctest.Wait()
		began, received := time.Now(), make(chan time.Duration, 1)
		go func() {
			next(t, w)
			received <- time.Since(began)
		}()
		synctest.Wait()
		big := strings.Repeat("v", 64<<10)
		for i := range maxUnroutedBytes/len(big) + 1 {
			put(t, k, fmt.Sprint(i), big)
		}
		if d := <-received; d > 0 {
			t.Errorf("got the event after %v, want it at once", d)
		}
	})
}
