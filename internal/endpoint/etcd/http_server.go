package etcd

import (
	"context"
	"net"
	"net/http"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

// An httpServer serves the connections that are not gRPC. It gives requests the same
// context values as gRPC does, so that the services work for both.
type httpServer struct {
	srv   http.Server
	conns chan net.Conn
	ended chan struct{}
	end   sync.Once
}

func newHTTPServer(h http.Handler) *httpServer {
	w := &httpServer{conns: make(chan net.Conn), ended: make(chan struct{})}
	w.srv = http.Server{
		Handler: http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
			md := metadata.Pairs(
				"token", r.Header.Get("Authorization"),
				rpctypes.MetadataRequireLeaderKey, r.Header.Get("Grpc-Metadata-"+rpctypes.MetadataRequireLeaderKey),
			)
			h.ServeHTTP(out, r.WithContext(metadata.NewIncomingContext(r.Context(), md)))
		}),
		Protocols:         new(http.Protocols),
		ReadHeaderTimeout: handshakeTimeout,
		IdleTimeout:       10 * time.Minute,
		MaxHeaderBytes:    16 << 10,
		ConnContext: func(ctx context.Context, conn net.Conn) context.Context {
			c := conn.(*httpConn)
			return peer.NewContext(ctx, &peer.Peer{Addr: c.RemoteAddr(), LocalAddr: c.LocalAddr(), AuthInfo: c.info})
		},
	}
	w.srv.Protocols.SetHTTP1(true)
	w.srv.Protocols.SetUnencryptedHTTP2(true) // connSniffer has already terminated TLS
	return w
}

// An httpConn is an HTTP connection and its client's identity.
type httpConn struct {
	*peekedConn
	info *connInfo
}

// take serves a connection, or closes it if the server has stopped.
func (w *httpServer) take(c net.Conn) {
	select {
	case w.conns <- c:
	case <-w.ended:
		c.Close()
	}
}

func (w *httpServer) serve() { _ = w.srv.Serve(w) } // returns only when the server stops

// stop lets requests in flight finish until ctx is done.
func (w *httpServer) stop(ctx context.Context) {
	if w.srv.Shutdown(ctx) != nil {
		w.srv.Close()
	}
}

func (w *httpServer) close() { w.end.Do(func() { close(w.ended) }) }

// Accept implements net.Listener.
func (w *httpServer) Accept() (net.Conn, error) {
	select {
	case c := <-w.conns:
		return c, nil
	case <-w.ended:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (w *httpServer) Close() error {
	w.close()
	return nil
}

// Addr implements net.Listener.
func (w *httpServer) Addr() net.Addr { return &net.TCPAddr{} }
