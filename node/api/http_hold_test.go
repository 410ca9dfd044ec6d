package api

import (
	"net"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

// A connResponse writes the body of a response to a connection.
type connResponse struct {
	*httptest.ResponseRecorder
	net.Conn
}

func (r connResponse) Write(b []byte) (int, error) { return r.Conn.Write(b) }

// Heartbeats eventually fill the socket buffers of a client that does not read them.
func TestUnreadHeartbeatsDoNotEndHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, _ := net.Pipe()
		failed := make(chan struct{}, 1)
		heartbeat, _, stop := startHeartbeats(newLineStream(connResponse{httptest.NewRecorder(), conn}, time.Second, false), func() { failed <- struct{}{} })
		for range 10 {
			heartbeat()
			time.Sleep(time.Hour)
		}
		if len(failed) > 0 {
			t.Error("a blocked heartbeat ended the hold")
		}
		start := time.Now()
		if stop(); time.Since(start) > holdKeepalive {
			t.Errorf("a blocked heartbeat delayed the end of the hold by %v", time.Since(start))
		}
	})
}
