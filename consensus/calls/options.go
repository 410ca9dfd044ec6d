package calls

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"time"
)

// Kind is the method number of a call. Users of the package define its values.
type Kind uint8

const (
	// MaxBody is the maximum size of a request or response body, in bytes.
	MaxBody = 5 << 20
	// MaxGroup is the maximum length of a group name, in bytes.
	MaxGroup = 255
	// MaxDetail is the maximum length of Refusal.Detail, in bytes.
	MaxDetail = 1024
	// maxClusterID is the maximum length of a cluster ID, in bytes.
	maxClusterID = 255
)

// A Handler executes calls. Serve is called concurrently.
//
// ctx is canceled when the caller cancels, its deadline passes or the connection
// closes. Serve must not retain body. The response may have at most MaxBody bytes, and
// the server does not modify it. A *Refusal reaches the caller as a *Refusal; any other
// error reaches it as ErrLost with the error's text.
type Handler interface {
	Serve(ctx context.Context, group string, kind Kind, body []byte) ([]byte, error)
}

// A Sequencer is a Handler that handles some calls in the order in which they arrive.
//
// The connection's reader goroutine offers each call to Take, which must not block or
// retain body. If Take returns false, the call goes to Serve. If it returns true, the
// Sequencer must call answer exactly once, during Take or later. answer blocks while
// the send buffer is full.
type Sequencer interface {
	Handler
	Take(group string, kind Kind, body []byte, answer func(body []byte, err error)) bool
}

// A Dialer opens a connection to the named node.
type Dialer func(ctx context.Context, node string) (net.Conn, error)

// Options configures a Client or a Server. A nil *Options and zero fields select the
// defaults.
type Options struct {
	// ClusterID is called for each handshake. It returns the ID of this node's cluster
	// (at most 255 bytes), or "" if the ID is not known yet. Default: always "".
	ClusterID func() string
	// MaxCalls limits the calls in flight on one connection. Further calls fail with
	// ErrOverloaded. Default 4,096.
	MaxCalls int
	// MaxBytes limits, per connection, the bytes that a client has queued for writing
	// and the request bodies that a server is executing. The call that crosses the
	// limit is accepted; further calls fail with ErrOverloaded. Default 64 MiB.
	MaxBytes int
	// DialTimeout limits the time to dial and complete the handshake. On a server, it
	// limits the handshake. Default 5 s.
	DialTimeout time.Duration
	// Silence is how long a connection with calls in flight may receive nothing before
	// it sends a ping, and also how long the peer has to answer the ping. After that,
	// the connection is closed with ErrSilent. A client allows up to twice as long
	// if the server is far away. Default 2 s.
	Silence time.Duration
	// Ended is called by a client when its connection to node has closed. It runs after
	// the pending calls have failed and before the client redials.
	Ended func(node string)
	// Logger receives debug records. Default: discard.
	Logger *slog.Logger
}

func (o *Options) orDefaults() Options {
	var got Options
	if o != nil {
		got = *o
	}
	if got.ClusterID == nil {
		got.ClusterID = func() string { return "" }
	}
	if got.Ended == nil {
		got.Ended = func(string) {}
	}
	got.MaxCalls = cmp.Or(got.MaxCalls, 4096)
	got.MaxBytes = cmp.Or(got.MaxBytes, 64<<20)
	got.DialTimeout = cmp.Or(got.DialTimeout, 5*time.Second)
	got.Silence = cmp.Or(got.Silence, 2*time.Second)
	got.Logger = cmp.Or(got.Logger, slog.New(slog.DiscardHandler))
	return got
}
