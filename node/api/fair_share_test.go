package api

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
)

func TestOneClientCannotLockOutOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewServer(newCluster(t, 1), Options{MaxWatches: 20, MaxInflightBytes: 1000})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		// refused starts a request, which may stay open until the test ends.
		refused := func(from, method, path string, body io.Reader, size int64) bool {
			w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, method, "http://localhost"+path, body)
			r.RemoteAddr, r.ContentLength = from, size
			go s.Handler().ServeHTTP(w, r)
			synctest.Wait()
			return w.Code == http.StatusTooManyRequests
		}
		for i := range 21 {
			if got := refused("10.0.0.1:1", "GET", "/v1/watch/k", nil, 0); got != (i == 20) {
				t.Errorf("watch %d of the greedy client: refused is %v", i+1, got)
			}
		}
		if refused("10.0.0.2:1", "GET", "/v1/watch/k", nil, 0) {
			t.Error("another client gets no watch")
		}
		slow, upload := io.Pipe()
		defer upload.Close()
		if refused("10.0.0.1:1", "PUT", "/v1/kv/k/a", slow, 1000) || !refused("10.0.0.1:2", "PUT", "/v1/kv/k/a", strings.NewReader("x"), 1) {
			t.Error("the greedy client does not get exactly the limit of bytes")
		}
		if refused("10.0.0.2:1", "PUT", "/v1/kv/k/a", strings.NewReader("x"), 1) {
			t.Error("another client cannot write")
		}
	})
}
