package unread

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
)

type closer func()

func (c closer) Close() error { c(); return nil }

func TestOldestRepliesAreEvicted(t *testing.T) {
	var closed []string
	b := Budget{MaxMemory: func() int64 { return 4 * 3 * MinSize }, Evicted: func() {}}
	hold := func(name string, size int) *Hold {
		return b.Hold(closer(func() { closed = append(closed, name) }), size)
	}
	a := hold("a", MinSize)
	hold("sent", 2*MinSize).Release()
	hold("small", MinSize-1)
	hold("b", MinSize)
	hold("c", 2*MinSize)
	if a.Release(); !slices.Equal(closed, []string{"a"}) {
		t.Errorf("closed %v, want the oldest", closed)
	}
	if hold("huge", 9*MinSize).Release(); !slices.Equal(closed, []string{"a", "b", "c"}) || b.total != 0 {
		t.Errorf("closed %v, and %d bytes are left; want all but the newest, and 0", closed, b.total)
	}
}

func TestHandler(t *testing.T) {
	const size = 32 << 20 // more than the buffers of a socket hold
	data, failed := make([]byte, size), make(chan error, 3)
	b := Budget{MaxMemory: func() int64 { return 4 * size }, Evicted: func() {}}
	server := httptest.NewServer(b.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut {
			w.WriteHeader(http.StatusRequestEntityTooLarge)
			return
		}
		_, err := w.Write(data)
		failed <- err
	})))
	t.Cleanup(server.Close)
	send := func(method string, body []byte) *http.Response {
		conn, err := net.Dial("tcp", server.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		fmt.Fprintf(conn, "%s / HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n", method, len(body))
		if _, err := conn.Write(body); err != nil {
			t.Fatal(err)
		}
		response, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}
		return response
	}
	send(http.MethodGet, nil)
	newest := send(http.MethodGet, nil)
	if err := <-failed; err == nil {
		t.Error("the unread response was sent")
	}
	if n, err := io.Copy(io.Discard, newest.Body); n != size {
		t.Errorf("the newest response has %d bytes: %v", n, err)
	}
	if got := send(http.MethodPut, data).StatusCode; got != http.StatusRequestEntityTooLarge {
		t.Errorf("got status %d for an oversized request", got)
	}
}
