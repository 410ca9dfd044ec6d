package startup

import (
	"bufio"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const get = "GET /v1/kv/a/b HTTP/1.1\r\nHost: a\r\n\r\n"

// A pipeListener accepts in-memory connections.
type pipeListener chan net.Conn

func (p pipeListener) Addr() net.Addr { return nil }
func (p pipeListener) Close() error   { close(p); return nil }

func (p pipeListener) Accept() (net.Conn, error) {
	if c, ok := <-p; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

// send opens a connection, and writes request in the background.
func (p pipeListener) send(request string) net.Conn {
	ours, theirs := net.Pipe()
	p <- theirs
	go io.WriteString(ours, request)
	synctest.Wait()
	return ours
}

func (p pipeListener) expect(t *testing.T, request, want string, after time.Duration) {
	t.Helper()
	c, sent := p.send(request), time.Now()
	defer c.Close()
	got, err := bufio.NewReader(c).ReadString('\n')
	if !strings.Contains(got, want) || time.Since(sent) != after {
		t.Errorf("%q: got %q, %v after %v; want %q after %v", request, got, err, time.Since(sent), want, after)
	}
}

func TestRefusalFollowsWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		api, redis := make(pipeListener), make(pipeListener)
		defer Listen(api, WaitLimit(0), false, "").Close()
		defer Refuse(redis, WaitLimit(0), "-LOADING\r\n").Close()
		api.expect(t, get, "503", defaultWait)
		redis.expect(t, "PING\r\n", "-LOADING", defaultWait)
	})
}

func TestWaitingClientsDoNotDelayProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := make(pipeListener)
		l := Listen(p, time.Hour, false, "")
		defer l.Close()
		var last net.Conn
		for range cap(l.waiting) {
			last = p.send(get)
		}
		for path, status := range map[string]string{"/livez": "200", "/readyz?verbose": "503", "/safe-to-stop": "503", "/v1/status": "503"} {
			p.expect(t, "GET "+path+" HTTP/1.0\r\n\r\n", status, 0)
		}
		last.Close() // a client that gives up frees its slot
		time.Sleep(2 * defaultWait)
		p.expect(t, get, "503", time.Hour)
	})
}

// The node receives every byte, however much of a request arrived before the start.
func TestHandoverKeepsInput(t *testing.T) {
	request := "PUT /v1/kv/a/b HTTP/1.1\r\nContent-Length: 100000\r\n\r\n" + strings.Repeat("0123456789", 10000)
	for _, early := range []int{0, 10, 100, len(request)} {
		for _, takes := range []time.Duration{0, time.Second, connTimeout, time.Hour} {
			synctest.Test(t, func(t *testing.T) {
				p := make(pipeListener)
				l := Listen(p, WaitLimit(-1), false, "")
				defer l.Close()
				client := p.send(request[:early])
				defer client.Close()
				time.Sleep(takes)
				l.Started()
				synctest.Wait()
				if early < len(request) {
					go io.WriteString(client, request[early:])
				}
				c, err := l.Accept()
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Minute) // no deadline remains
				got, err := io.ReadAll(io.LimitReader(c, int64(len(request))))
				if string(got) != request {
					t.Errorf("%d bytes, %v before the start: got %d bytes, %v", early, takes, len(got), err)
				}
			})
		}
	}
}
