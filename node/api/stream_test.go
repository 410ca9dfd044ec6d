package api

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/strongtest"
)

// An endlessWatch returns events without blocking, up to a fixed number.
type endlessWatch struct {
	event  client.Event
	events int
	taken  atomic.Int64
}

func (w *endlessWatch) Next(ctx context.Context) (client.Event, error) {
	if int(w.taken.Load()) == w.events {
		<-ctx.Done()
		return client.Event{}, ctx.Err()
	}
	ev := w.event
	ev.Cursor = client.Cursor(fmt.Sprint("at-", w.taken.Add(1)))
	return ev, nil
}

func (w *endlessWatch) Close() error { return nil }

// A stalledReader is a ResponseWriter whose writes block until it is released.
type stalledReader struct {
	header http.Header
	resume chan struct{}
	text   bytes.Buffer
}

func (r *stalledReader) Header() http.Header { return r.header }
func (r *stalledReader) WriteHeader(int)     {}
func (r *stalledReader) Flush()              {}
func (r *stalledReader) Write(b []byte) (int, error) {
	<-r.resume
	return r.text.Write(b)
}

// While an HTTP client does not read, the server buffers only a limited number of
// events and bytes, and loses none of them.
func TestStalledHTTPWatchIsBounded(t *testing.T) {
	const bound = 1 << 20
	for size, events := range map[int]int{0: 2000, 1000: 2000, 64 << 10: 30} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				value := bytes.Repeat([]byte{'v'}, size)
				w := &endlessWatch{events: events, event: client.Event{
					Type: client.EventPut, Entry: client.Entry{Key: "k", Value: value}, Prev: &client.Entry{Key: "k", Value: value},
				}}
				s := NewServer(nil, Options{Heartbeat: 1 << 62})
				reader := &stalledReader{header: make(http.Header), resume: make(chan struct{})}
				ctx, cancel := context.WithCancel(t.Context())
				ended := make(chan error)
				go func() { ended <- s.pump(ctx, newLineStream(reader, s.opts.WriteTimeout, false), w, false) }()
				synctest.Wait()
				taken := int(w.taken.Load())
				if held := taken * 2 * size; held > bound || taken == events {
					t.Errorf("it holds %d events of %d bytes, want %d bytes at most", taken, held, bound)
				}
				if taken < 2 {
					t.Errorf("only %d events were read ahead, so none are batched", taken)
				}
				close(reader.resume)
				synctest.Wait()
				cancel()
				<-ended
				lines := strings.SplitAfter(reader.text.String(), "\n")
				if len(lines) < events {
					t.Fatalf("got %d of %d lines", len(lines), events)
				}
				for i, line := range lines[:events] {
					if want := fmt.Sprintf(`"cursor":"at-%d"}`+"\n", i+1); !strings.HasSuffix(line, want) {
						t.Fatalf("line %d ends with %q, want %s", i+1, line[max(0, len(line)-40):], want)
					}
				}
			})
		})
	}
}

// An exact watch on a strong keyspace fails, instead of skipping changes, if history
// that it has not delivered is compacted.
func TestHTTPWatchOfCompactedHistory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		k := strongtest.Open(t, "s")
		put := func(key string) {
			if _, err := k.Put(t.Context(), key, nil, nil); err != nil {
				t.Fatal(err)
			}
		}
		put("first")
		w, err := k.Watch(t.Context(), "", &client.WatchOptions{From: "2", Exact: true})
		if err != nil {
			t.Fatal(err)
		}
		defer w.Close()
		put("second")
		put("third")
		if _, err := k.Call(t.Context(), &client.StrongCall{Kind: client.CallCompact, Revision: uint64(k.State().Status().Revision)}); err != nil {
			t.Fatal(err)
		}
		answer := httptest.NewRecorder()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		ended := make(chan error, 1)
		go func() {
			s := NewServer(nil, Options{})
			ended <- s.pump(ctx, newLineStream(answer, s.opts.WriteTimeout, false), w, true)
		}()
		synctest.Wait()
		put("later")
		if err := <-ended; !errors.Is(err, client.ErrCompacted) || answer.Body.Len() > 0 {
			t.Errorf("got %v after %q, want that history was compacted", err, answer.Body)
		}
	})
}
