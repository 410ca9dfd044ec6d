package api

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/meshkv/meshkv/client"
)

// A pagedHistory is a node that answers each call with the page at the call's cursor.
type pagedHistory struct {
	client.Caller
	page func(cursor string) client.Past
}

func (h pagedHistory) Call(_ context.Context, c *client.Call) (client.Reply, error) {
	return client.Reply{Document: h.page(c.Past.Cursor)}, nil
}

func requestBursts(t *testing.T, s *Server) (out burstsJSON) {
	w := httptest.NewRecorder()
	s.Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://localhost/v1/bursts/k?since=1h&timeout=1m", nil))
	if err := json.Unmarshal(w.Body.Bytes(), &out); err != nil || w.Code != http.StatusOK {
		t.Errorf("got %d %s: %v", w.Code, w.Body, err)
	}
	return out
}

func TestBurstsKeepNoValues(t *testing.T) {
	const pages = 5
	var sent []weak.Pointer[byte]
	value := func(last string) *client.PastValue {
		v := append(bytes.Repeat([]byte("line\n"), 1000), last...)
		sent = append(sent, weak.Make(&v[0]))
		return &client.PastValue{Type: client.TypeRegister, Value: v}
	}
	s := New(pagedHistory{page: func(cursor string) (p client.Past) {
		n, _ := strconv.Atoi(cursor)
		runtime.GC()
		if slices.ContainsFunc(sent, func(v weak.Pointer[byte]) bool { return v.Value() != nil }) {
			t.Errorf("page %d: the values of earlier pages are still in memory", n)
		}
		p.Changes = []client.PastChange{{Key: fmt.Sprintf("d%d/k", n), Time: time.Unix(int64(1000-n), 0), Old: value("old"), New: value("new")}}
		if n+1 < pages {
			p.Next = strconv.Itoa(n + 1)
		}
		return p
	}}, Options{})

	out := requestBursts(t, s)
	if len(out.Bursts) != pages || out.Changes != pages {
		t.Fatalf("got %d bursts of %d changes, want %d of each", len(out.Bursts), out.Changes, pages)
	}
	want := []string{"@@ line 999", " line", " line", "-old", "+new"}
	if got := out.Bursts[0].Samples; len(got) != 1 || got[0].Key != "d0/k" || !slices.Equal(got[0].Diff, want) {
		t.Errorf("got the samples %q, want d0/k with %q", got, want)
	}
}

func TestBurstsOfManyReadersTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reading atomic.Int32
		s := New(pagedHistory{page: func(string) client.Past {
			reading.Add(1)
			time.Sleep(time.Second)
			return client.Past{}
		}}, Options{})
		var readers sync.WaitGroup
		defer readers.Wait()
		for range 3 * maxBurstPages {
			readers.Go(func() { requestBursts(t, s) })
		}
		synctest.Wait()
		if got := reading.Load(); got != maxBurstPages {
			t.Errorf("%d pages are read at once, want %d", got, maxBurstPages)
		}
	})
}
