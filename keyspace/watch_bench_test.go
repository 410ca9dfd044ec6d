package keyspace

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/cputime"
)

// BenchmarkWatchedPut measures how much watches slow down a writer. One writer cycles
// through 100,000 keys in 1,000 groups. Each iteration does 400,000 puts with active
// watches, between two runs of as many puts without watches, so that both see the same
// machine and memory state. After each iteration, outside the timed part, every watch
// must have received the latest version of each tracked key.
//
// put-ns is the median time of a put, and cost-% the median slowdown caused by the
// watches. mean-% is the mean slowdown, and ±% its standard error. The other metrics
// are per watched put: the events and resyncs of all watches, and the CPU time beyond
// the writer's, including garbage collection.
func BenchmarkWatchedPut(b *testing.B) {
	for _, bench := range []struct {
		name     string
		watchers int
		prefix   func(i int) string
		late     int // number of puts before the readers start
	}{
		{"none", 0, nil, 0},
		{"1000-disjoint", watchedGroups, func(i int) string { return fmt.Sprintf("endpoint/%04d/", i) }, 0},
		{"1000-late", watchedGroups, func(i int) string { return fmt.Sprintf("endpoint/%04d/", i) }, 50_000},
		{"1000-quiet", watchedGroups, func(i int) string { return fmt.Sprintf("other/%04d/", i) }, 0},
		{"1-all", 1, func(int) string { return "" }, 0},
		{"100-all", 100, func(int) string { return "" }, 0},
	} {
		b.Run(bench.name, func(b *testing.B) {
			const puts = 400_000
			w := newWriter(b)
			before := w.put(b, puts)
			var times, costs []float64
			var rest time.Duration
			events, resyncs := 0, 0
			for b.Loop() {
				var readers []*reader
				begin := make(chan struct{})
				for i := range bench.watchers {
					readers = append(readers, newReader(b, w, bench.prefix(i), begin))
				}
				all := cputime.Used()
				took := w.put(b, bench.late)
				close(begin)
				took += w.put(b, puts-bench.late)
				rest += cputime.Used() - all - took
				w.end(b, readers)
				for _, r := range readers {
					events, resyncs = events+r.events, resyncs+r.resyncs
				}
				after := w.put(b, puts)
				times = append(times, float64(took)/puts)
				costs = append(costs, 100*(2*took.Seconds()/(before+after).Seconds()-1))
				before = after
			}
			all := float64(b.N * puts)
			mean, deviation := meanAndError(costs)
			slices.Sort(times)
			slices.Sort(costs)
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(times[len(times)/2], "put-ns")
			b.ReportMetric(costs[len(costs)/2], "cost-%")
			b.ReportMetric(mean, "mean-%")
			b.ReportMetric(deviation, "±%")
			b.ReportMetric(float64(rest)/all, "rest-ns")
			b.ReportMetric(float64(events)/all, "events")
			b.ReportMetric(float64(resyncs)/all, "resyncs")
		})
	}
}

// meanAndError returns the mean of x and its standard error, which is 0 for a single
// sample.
func meanAndError(x []float64) (mean, deviation float64) {
	for _, v := range x {
		mean += v / float64(len(x))
	}
	for _, v := range x {
		deviation += (v - mean) * (v - mean)
	}
	return mean, math.Sqrt(deviation / float64(len(x)*max(len(x)-1, 1)))
}

const watchedGroups, watchedEach = 1000, 100

// A writer overwrites the keys of a keyspace, one after another.
type writer struct {
	k     *Keyspace
	keys  []string
	at    int
	last  map[string]client.Version // latest version of each tracked key
	round byte                      // value of the end marker for the current readers
}

func newWriter(b *testing.B) *writer {
	w := &writer{k: openEmpty(testEnv()), last: make(map[string]client.Version)}
	b.Cleanup(func() { w.k.Close() })
	for i := range watchedEach {
		for g := range watchedGroups {
			w.keys = append(w.keys, fmt.Sprintf("endpoint/%04d/%04d", g, i))
		}
	}
	w.put(b, len(w.keys))
	return w
}

// put overwrites the next n keys and returns the elapsed time.
func (w *writer) put(b *testing.B, n int) time.Duration {
	value, began := make([]byte, 100), time.Now()
	for range n {
		key := w.keys[w.at%len(w.keys)]
		v, err := w.k.Put(b.Context(), key, value, nil)
		if err != nil {
			b.Fatal(err)
		}
		if tracked(key) {
			w.last[key] = v
		}
		w.at++
	}
	return time.Since(began)
}

// end writes the end markers, waits for every reader to exit, and checks that each saw
// the latest versions.
func (w *writer) end(b *testing.B, readers []*reader) {
	written := make(map[string]bool)
	for _, r := range readers {
		if end := r.prefix + lastKey; !written[end] {
			written[end] = true
			if _, err := w.k.Put(b.Context(), end, []byte{w.round}, nil); err != nil {
				b.Fatal(err)
			}
		}
	}
	w.round++
	for _, r := range readers {
		if err := <-r.ended; err != nil {
			b.Fatal(err)
		}
		for key, v := range w.last {
			if strings.HasPrefix(key, r.prefix) && r.shown[key] != v {
				b.Fatalf("%s: the watch delivered version %v, want %v", key, r.shown[key], v)
			}
		}
	}
}

// tracked selects one key in a hundred for verification.
func tracked(key string) bool { return strings.HasSuffix(key, "07") }

// lastKey is the end marker. It sorts after all other keys of its prefix, so it also
// comes last in a snapshot.
const lastKey = "~"

// A reader consumes the events of one watch.
type reader struct {
	prefix          string
	events, resyncs int
	shown           map[string]client.Version // last version received for each tracked key
	ended           chan error                // receives the result once the reader has seen its end marker
}

// newReader opens a watch immediately, and starts consuming it when begin is closed.
func newReader(b *testing.B, of *writer, prefix string, begin <-chan struct{}) *reader {
	r := &reader{prefix: prefix, shown: make(map[string]client.Version), ended: make(chan error, 1)}
	w, err := of.k.Watch(b.Context(), prefix, &client.WatchOptions{UpdatesOnly: true})
	if err != nil {
		b.Fatal(err)
	}
	round := of.round
	go func() {
		<-begin
		for {
			ev, err := w.Next(b.Context())
			switch {
			case err != nil:
				r.ended <- errors.Join(err, w.Close())
				return
			case ev.Type == client.EventResync:
				r.resyncs++
			case tracked(ev.Entry.Key):
				r.shown[ev.Entry.Key] = ev.Entry.Version
			case strings.HasSuffix(ev.Entry.Key, lastKey) && ev.Entry.Value[0] == round:
				r.ended <- w.Close()
				return
			}
			r.events++
		}
	}()
	return r
}
