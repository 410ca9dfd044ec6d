package dns

import (
	"net"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/base/connlimit"
)

// A query does not wait for the timeout of idle connections that fill the table.
func TestIdleConnectionsMakeRoom(t *testing.T) {
	server, start := serve(t, Options{}), time.Now()
	for range connlimit.OfProcess().DNS + 44 {
		conn, err := net.Dial("tcp", server.String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}
	if r := send(t, "tcp", server, query("A web.service.consul.")); len(r.Answer) == 0 || time.Since(start) >= idleTimeout {
		t.Errorf("got %s after %v, want addresses before any connection times out", summary(r), time.Since(start))
	}
}
