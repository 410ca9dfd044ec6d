package dns

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/miekg/dns"
)

const (
	// idleTimeout closes a TCP connection on which no query arrives.
	idleTimeout = 10 * time.Second
	// maxPipelined bounds the unanswered queries of one TCP connection. At the limit, the
	// server stops reading.
	maxPipelined = 32
)

// serveTCP answers the queries of one connection. A forwarded query does not delay the
// queries behind it (RFC 7766, section 6.2.1.1).
func (s *Server) serveTCP(ctx context.Context, conns *connTable, conn net.Conn) {
	defer conns.remove(conn)
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	var wg sync.WaitGroup
	defer wg.Wait()

	client, _ := netip.ParseAddrPort(conn.RemoteAddr().String())
	framed := &dns.Conn{Conn: conn}
	unanswered := make(chan struct{}, maxPipelined) // has one element per query
	var mu sync.Mutex                               // serializes responses
	respond := func(x *exchange) {
		mu.Lock()
		defer mu.Unlock()
		_ = conn.SetWriteDeadline(time.Now().Add(idleTimeout)) // fails only if the write does
		if _, err := framed.Write(s.finish(x, nil)); err != nil {
			conn.Close()
		}
		<-unanswered
	}
	for conn.SetReadDeadline(time.Now().Add(idleTimeout)) == nil {
		packet, err := framed.ReadMsgHeader(nil)
		if err != nil {
			return
		}
		unanswered <- struct{}{}
		conns.touch(conn, 0)
		switch x := s.start(packet, client.Addr(), true); {
		case x == nil:
			return
		case !x.blocks():
			respond(x)
		default:
			conns.touch(conn, +1)
			wg.Go(func() {
				s.complete(ctx, x)
				conns.touch(conn, -1)
				respond(x)
			})
		}
	}
}
