// Package remote connects administrative tools to the nodes of a cluster.
//
// A [Dialer] holds the address, credential and timeout that the user chose. It
// opens connections to that address, or through it to any other member. The meshkv
// command, package transfer and package doctor reach nodes only through a Dialer,
// so tests can substitute their own transport.
package remote

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

// A Node is a connection to a meshkv node.
type Node interface {
	client.Caller
	client.Cluster
	client.KeyspaceOperator
	Close() error
}

// An Inspector is a connection that can fetch an agent's diagnostics and reload its
// configuration.
type Inspector interface {
	Inspect(ctx context.Context, what string) ([]byte, error)
	Reload(ctx context.Context, logLevel string) (client.Reloaded, error)
}

// A Holder is a connection that can hold keys and services.
type Holder interface {
	Hold(context.Context, client.HoldEntry) (client.Hold, error)
}

var (
	_ Inspector = (*client.Client)(nil)
	_ Holder    = (*client.Client)(nil)
)

const (
	// NoTimeout is a practically infinite timeout, for APIs in which zero selects a
	// default.
	NoTimeout = 100 * 365 * 24 * time.Hour
	// WatchTimeout is how long a watch waits for an unreachable node to return.
	WatchTimeout = 30 * time.Second
)

// MaxConcurrentQueries limits how many members are queried at once.
const MaxConcurrentQueries = 16

// A DialFunc opens a connection. addrs is a comma-separated list of addresses in
// the format of [ParseAddr].
type DialFunc func(ctx context.Context, addrs string, o *client.DialOptions) (Node, error)

// A Dialer connects to the nodes of a cluster. It is safe for concurrent use.
type Dialer struct {
	// Advise, if set, returns the advice for an [UnreachableError].
	Advise func() string

	// Addr is the API address of a node, or a comma-separated list. A connection
	// uses the first reachable address, and fails over to the next.
	Addr string
	// AccessToken is the credential for a secured cluster, or empty.
	AccessToken string
	// RootCAs becomes the [client.DialOptions.RootCAs] of each connection. It may be nil.
	RootCAs *x509.CertPool
	// Timeout limits each call. Zero means no limit.
	Timeout time.Duration
	// Dial opens connections. Default: [client.Dial].
	Dial DialFunc
	// Logger becomes the [client.DialOptions.Logger] of each connection. It may be nil.
	Logger *slog.Logger
}

// Connect opens a connection to d.Addr.
func (d *Dialer) Connect(ctx context.Context) (Node, error) {
	c, err := d.ConnectTo(ctx, d.Addr)
	if errors.Is(err, client.ErrUnavailable) && !errors.Is(err, client.ErrJoining) { // a node that is starting has answered
		err = UnreachableError{err, d.Addr, d.Advise}
	}
	return c, err
}

// An UnreachableError means that the target node did not answer. Other errors that match
// client.ErrUnavailable may come from a target node that could not reach another node.
type UnreachableError struct {
	error
	Addr   string        // as the user wrote it
	Advise func() string // may be nil
}

func (e UnreachableError) Unwrap() error { return e.error }

// ConnectTo is like [Dialer.Connect], but uses addr instead of d.Addr.
func (d *Dialer) ConnectTo(ctx context.Context, addr string) (Node, error) {
	hosts, err := ParseAddrs(addr)
	if err != nil {
		return nil, err
	}
	return d.dial(ctx, strings.Join(hosts, ","), d.options())
}

// ConnectMember opens a connection on which member m answers reads from its own state.
// Normally the node at d.Addr relays the calls to m. If that fails, ConnectMember dials
// m's API directly.
func (d *Dialer) ConnectMember(ctx context.Context, m client.Member) (Node, error) {
	hosts, err := ParseAddrs(d.Addr)
	if err != nil {
		return nil, err
	}
	o := d.options()
	o.Member = m.Name
	c, err := d.dial(ctx, strings.Join(hosts, ","), o)
	if err != nil {
		return nil, err
	}
	if err = VerifyName(ctx, c, m.Name); err == nil {
		return c, nil
	}
	c.Close()
	addr := memberAPI(m)
	if addr == "" {
		return nil, err
	}
	c, derr := d.ConnectTo(ctx, addr)
	if derr != nil {
		return nil, err
	}
	if VerifyName(ctx, c, m.Name) != nil { // from this machine, the member's address may lead to a different node
		c.Close()
		return nil, err
	}
	return c, nil
}

// Do connects to d.Addr, calls fn, and closes the connection. d.Timeout limits the
// whole operation.
func (d *Dialer) Do(ctx context.Context, fn func(ctx context.Context, c Node) error) error {
	ctx, cancel := d.WithTimeout(ctx)
	defer cancel()
	c, err := d.Connect(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	return fn(ctx, c)
}

// WithTimeout returns a context that expires after d.Timeout, if that is set.
func (d *Dialer) WithTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if d.Timeout <= 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, d.Timeout)
}

func (d *Dialer) dial(ctx context.Context, addrs string, o *client.DialOptions) (Node, error) {
	if d.Dial != nil {
		return d.Dial(ctx, addrs, o)
	}
	c, err := client.Dial(ctx, addrs, o)
	if err != nil {
		return nil, err
	}
	return c, nil
}

func (d *Dialer) options() *client.DialOptions {
	o := client.DialOptions{Timeout: d.Timeout, GiveUpAfter: WatchTimeout, AccessToken: d.AccessToken, RootCAs: d.RootCAs, Logger: d.Logger}
	if o.Timeout <= 0 {
		o.Timeout = NoTimeout // zero would select the client's default
	}
	return &o
}

// VerifyName returns an error unless the node that answers on c has the given name.
func VerifyName(ctx context.Context, c client.Cluster, name string) error {
	st, err := c.Status(ctx)
	if err == nil && st.Name != name {
		err = fmt.Errorf("%w: node %s answered instead of %s", client.ErrUnavailable, st.Name, name)
	}
	return err
}

// Digest returns the digest of a keyspace at the node c.
func Digest(ctx context.Context, c client.Cluster, keyspace string) (client.Digest, error) {
	ks, err := c.Keyspace(ctx, keyspace)
	if err != nil {
		return client.Digest{}, err
	}
	return ks.Digest(ctx)
}
