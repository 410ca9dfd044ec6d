package api

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/features/prometheus"
	"github.com/meshkv/meshkv/internal/format/body"
	"github.com/meshkv/meshkv/internal/model/op"
)

// NewServer returns a Server for b. It detects the optional interfaces that b implements, such as
// [StrongBackend] and [Holder], and uses them in place of the corresponding fields of o.
//
// Deprecated: Use [New], which takes a client.Caller.
func NewServer(b Backend, o Options) *Server {
	if b != nil {
		o.NotReady = func() []string { return b.NotReady() }
		o.Warnings = func() []string { return b.Warnings() }
	}
	if s, ok := b.(StrongBackend); ok {
		o.IsStrong = s.IsStrong
	}
	if l, ok := b.(Leveler); ok {
		o.ProtocolVersion = l.Level
	}
	if a, ok := b.(KeyspaceAdmin); ok {
		o.Keyspaces = a
	}
	return New(backendCaller{b}, o)
}

// A Backend is the node that [NewServer] serves.
//
// Deprecated: Pass a client.Caller to [New].
type Backend interface {
	client.Cluster
	// Lookup returns the keyspace of that name. Unlike Keyspace, it never creates one. The error
	// matches client.ErrNotFound if there is none, and client.ErrBadRequest if the name is
	// invalid. Every read calls it, so it must be cheap.
	Lookup(name string) (client.Keyspace, error)
	// Arrival is like Lookup, but waits until the node learns of the keyspace. It is
	// used if the caller has a consistency token, which proves that the keyspace exists
	// somewhere. It fails with client.ErrNotCaughtUp if ctx ends first, or with
	// client.ErrNotFound if the keyspace has since been removed.
	Arrival(ctx context.Context, name string, after client.Token) (client.Keyspace, error)
	// Warnings corresponds to Options.Warnings.
	Warnings() []string
	// NotReady corresponds to Options.NotReady.
	NotReady() []string
}

// A StrongBackend is a [Backend] with strong keyspaces. Its Keyspace and Lookup return those too.
//
// Deprecated: Pass a client.Caller to [New], and set Options.IsStrong.
type StrongBackend interface {
	client.StrongCaller
	client.StrongAdmin
	// IsStrong corresponds to Options.IsStrong.
	IsStrong(keyspace string) bool
}

// A Holder is a [Backend] that forwards the calls on keyspaces that it does not replicate.
//
// Deprecated: Pass a client.Caller to [New].
type Holder interface {
	// Here returns the keyspace if this node can answer reads of it from memory, and
	// otherwise nil. For a strong keyspace, the result is used only for reads with the
	// Local option. Every read calls Here, so it must be cheap.
	Here(keyspace string) client.Keyspace
}

// A Leveler is a [Backend] whose cluster may have nodes of earlier versions.
//
// Deprecated: Set Options.ProtocolVersion.
type Leveler interface {
	// Level corresponds to Options.ProtocolVersion.
	Level() int
}

// A Witness is a [Backend] that executes client.OpKnown.
//
// Deprecated: Pass a client.Caller to [New].
type Witness interface {
	// Known returns the encoded set of writes that a local replica has seen. Another
	// node uses it to find out which writes a consistency token stands for. life
	// identifies the replica among the successive replicas of the keyspace on this
	// node. The error matches client.ErrNotFound if that replica is gone.
	Known(keyspace string, life uint32) ([]byte, error)
}

// A Relayer is a [Backend] that passes reads on to other members.
//
// Deprecated: Pass a client.Caller to [New].
type Relayer interface {
	// Relay executes c at c.Member, which answers from its own state.
	Relay(ctx context.Context, c *client.Call) (client.Reply, error)
}

// An Inspector is a [Backend] that executes client.OpInspect and client.OpReload.
//
// Deprecated: Pass a client.Caller to [New].
type Inspector interface {
	Inspect(ctx context.Context, what string) ([]byte, error)
	Reload(ctx context.Context, logLevel string) (client.Reloaded, error)
}

// Local reads from an eventual keyspace that this node has in memory.
//
// Deprecated: Use [Server.Call].
type Local struct {
	server   *Server
	keyspace string
}

// Local returns a handle for reads from memory. The bool is false if the keyspace is
// strong, or if the node would have to forward its reads to another node. The answer
// can change at any time.
//
// Deprecated: Use [Server.Call].
func (s *Server) Local(keyspace string) (Local, bool) {
	_, err := s.node.Call(op.NonBlocking, &client.Call{Op: client.OpGet, Keyspace: keyspace, Key: "-"})
	if err == op.ErrWouldBlock {
		return Local{}, false
	}
	return Local{s, keyspace}, true
}

// Get reads a key. If ok is false, nothing was read: use [Server.Call], which may deny or forward the read.
func (l *Local) Get(_ context.Context, key string) (e client.Entry, ok bool, err error) {
	r, err := l.server.Call(op.NonBlocking, &client.Call{Op: client.OpGet, Keyspace: l.keyspace, Key: key})
	if err == op.ErrWouldBlock || errors.Is(err, client.ErrDenied) {
		return e, false, nil
	}
	return r.Entry, true, err
}

// Writes writes to an eventual keyspace.
//
// Deprecated: Use [Server.Call], which also works in secured clusters and for strong keyspaces.
type Writes struct{ ks client.Keyspace }

// Writes returns a handle for writes to a keyspace. The handle stays valid if the keyspace moves to other nodes. The
// result is false if the caller's permissions must be checked, or if the keyspace is strong or its name is invalid.
//
// Deprecated: Use [Server.Call], which also works in secured clusters and for strong keyspaces.
func (s *Server) Writes(_ context.Context, keyspace string) (Writes, bool) {
	if s.guard != nil || s.IsStrong(keyspace) || client.CheckKeyspaceAddress(keyspace) != nil {
		return Writes{}, false
	}
	return Writes{client.NewKeyspace(s, keyspace)}, true
}

// Put writes a key, as client.Keyspace does.
func (w Writes) Put(ctx context.Context, key string, value []byte, o *client.PutOptions) error {
	_, err := w.ks.Put(ctx, key, value, o)
	return err
}

// Update applies changes atomically, as client.Keyspace does.
func (w Writes) Update(ctx context.Context, steps []client.Change) error {
	_, err := w.ks.Update(ctx, steps, nil)
	return err
}

// ParseTxn parses a transaction in the JSON format of POST /v1/txn.
//
// Deprecated: A server does not need this function.
func ParseTxn(r io.Reader) (*client.Txn, error) {
	text, err := io.ReadAll(r)
	if err != nil {
		return nil, err
	}
	return body.ParseTxn(text)
}

// ParseUpdate parses a batch of changes in the JSON format of POST /v1/update.
//
// Deprecated: A server does not need this function.
func ParseUpdate(text []byte) ([]client.Change, error) { return body.ParseUpdate(text) }

// Lacking is the former name of [UnauthorizedClient].
//
// Deprecated: Use [UnauthorizedClient].
type Lacking = UnauthorizedClient

// Lacking lists the clients that would be denied without Options.Permissive.
//
// Deprecated: Use [Server.UnauthorizedClients].
func (s *Server) Lacking() []UnauthorizedClient { return s.UnauthorizedClients() }

// Door applies the server's TLS and connection limits to ln.
//
// Deprecated: Use [Server.WrapListener].
func (s *Server) Door(ln net.Listener, protocols ...string) net.Listener {
	return s.WrapListener(ln, protocols...)
}

// Show registers another protocol's metrics.
//
// Deprecated: Use [Server.RegisterMetrics].
func (s *Server) Show(metrics ...prometheus.Collector) error { return s.RegisterMetrics(metrics...) }

// Known returns an error if the server's client has no permissions at all.
//
// Deprecated: Use [Server.RequireAnyPermission].
func (s *Server) Known() error { return s.RequireAnyPermission() }

// Answered returns the number and total duration of the completed data requests.
//
// Deprecated: Use [Server.RequestStats].
func (s *Server) Answered() (requests uint64, took time.Duration) { return s.RequestStats() }

// CheckPage rejects a cross-site request from a web browser.
//
// Deprecated: Use [Server.CheckCrossSite].
func (s *Server) CheckPage(r *http.Request) error { return s.CheckCrossSite(r) }
