package etcd

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

const (
	// firstRequestTimeout is how long an HTTP/2 connection may stay idle before it is
	// taken for gRPC, whose clients connect long before their first request.
	firstRequestTimeout = 2 * time.Second
	// maxSniffed bounds the bytes that sniffHTTP2 reads. A client may send 64 KiB of
	// request bodies before the server has granted it more.
	maxSniffed = 256 << 10
	// frameHeaderSize is the size of an HTTP/2 frame without payload (RFC 9113, §4.1).
	frameHeaderSize = 9
)

// sniffHTTP2 reads an HTTP/2 connection up to its first request, and reports whether that
// request is gRPC. The connection's first bytes, http2Prefix, have already been read.
// sniffHTTP2 returns the bytes that the chosen server must see before the rest of conn.
//
// Choosing a server once per connection keeps gRPC on its own HTTP/2 implementation, which
// is faster than its adapter for net/http.
func sniffHTTP2(conn net.Conn) (isGRPC bool, replay []byte, err error) {
	seen := bytes.NewBuffer(bytes.Clone(http2Prefix))
	in := io.TeeReader(io.LimitReader(conn, maxSniffed), seen)
	if _, err := io.CopyN(io.Discard, in, int64(len(http2.ClientPreface)-len(http2Prefix))); err != nil {
		return false, nil, err
	}
	frames := http2.NewFramer(conn, in)
	frames.SetMaxReadFrameSize(16 << 10) // the protocol's default, as is the size of the header table
	frames.ReadMetaHeaders, frames.MaxHeaderListSize = hpack.NewDecoder(4096, nil), maxSniffed
	if err := frames.WriteSettings(); err != nil { // gRPC clients send no request before they have the server's settings
		return false, nil, err
	}
	if err := conn.SetReadDeadline(time.Now().Add(firstRequestTimeout)); err != nil {
		return false, nil, err
	}
	// The acknowledgement of those settings is removed from the replay, because net/http
	// rejects one for settings that it has not sent. gRPC ignores it.
	for isHTTP, acknowledged := false, false; !isHTTP || !acknowledged; {
		frame, err := frames.ReadFrame()
		if err != nil {
			if !isHTTP && errors.Is(err, os.ErrDeadlineExceeded) {
				return true, seen.Bytes(), nil
			}
			return false, nil, err
		}
		switch f := frame.(type) {
		case *http2.SettingsFrame:
			if f.IsAck() && !acknowledged {
				acknowledged = true
				seen.Truncate(seen.Len() - frameHeaderSize)
			}
		case *http2.MetaHeadersFrame:
			if !isHTTP && hasGRPCContentType(f) {
				return true, seen.Bytes(), nil
			}
			isHTTP = true
			if err := conn.SetReadDeadline(time.Now().Add(handshakeTimeout)); err != nil {
				return false, nil, err
			}
		}
	}
	return false, seen.Bytes(), nil
}

func hasGRPCContentType(f *http2.MetaHeadersFrame) bool {
	for _, field := range f.RegularFields() {
		if field.Name == "content-type" {
			return strings.HasPrefix(field.Value, "application/grpc")
		}
	}
	return false
}
