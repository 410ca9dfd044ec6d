// Package forward sends client calls to other nodes, over the mesh port and with the
// native protocol.
//
// A [Forwarder] keeps one connection per peer. For a call on a keyspace, it ranks the
// nodes that have a replica and tries them in turn. It moves on to the next node only if
// that cannot apply a write twice. Whether a call is forwarded at all is decided by
// package route.
package forward

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/report"
)

// AttemptTimeout bounds one attempt at a short read or an idempotent write, as long as
// another replica is left to try. A longer strong read is also sent to the next replica then.
const AttemptTimeout = 3 * time.Second

// Config holds the dependencies of a Forwarder.
type Config struct {
	Name string // of this node
	// Dial connects to the API that a peer serves on its mesh port.
	Dial func(ctx context.Context, peer string) (net.Conn, error)
	// Replicas returns the other nodes that replicate a keyspace, including failed ones.
	// The Forwarder may modify the slice.
	Replicas func(keyspace string) []*peers.Member
	// IsStrong reports whether a keyspace is strong.
	IsStrong func(keyspace string) bool
	// Path returns the quality of the network path to a peer.
	Path func(peer string) mesh.Path
	// Zone is this node's zone. Replicas in the same zone are preferred.
	Zone   string
	Logger *slog.Logger
}

// A Forwarder sends calls to other nodes. It is safe for concurrent use.
type Forwarder struct {
	cfg Config

	lifetime  context.Context // of the dials; canceled by Close
	stopDials context.CancelFunc

	mu         sync.Mutex           // protects the fields below
	conns      map[string]*peerConn // by peer name
	retired    []*peerConn          // no longer in conns; Sweep closes them once they are unused
	preferred  map[string]string    // keyspace → the peer that most recently answered a call on it
	avoidUntil map[string]time.Time // peer → time until which it is tried last, after a failure
	rankings   map[string]ranking   // by keyspace
	closed     bool

	background sync.WaitGroup // goroutines that open or close a connection
}

// New returns a Forwarder without connections. The caller must Close it.
func New(cfg Config) *Forwarder {
	lifetime, stopDials := context.WithCancel(context.Background())
	return &Forwarder{
		lifetime:   lifetime,
		stopDials:  stopDials,
		cfg:        cfg,
		conns:      make(map[string]*peerConn),
		preferred:  make(map[string]string),
		avoidUntil: make(map[string]time.Time),
		rankings:   make(map[string]ranking),
	}
}

// A retryPolicy determines when a call may be retried at another replica.
type retryPolicy uint8

const (
	plainWrite      retryPolicy = iota // retried only if it was certainly not applied
	shortRead                          // a quick read; also retried if an attempt exceeds AttemptTimeout
	longRead                           // a read that may return much data; attempts have no timeout, but strong ones are hedged
	blockingRead                       // a read that waits for a change; attempts have no timeout
	idempotentWrite                    // has a request ID, so it is also retried after an unknown outcome
)

func policyOf(c *client.Call) retryPolicy {
	switch {
	case c.Op == client.OpStrong && c.Strong.Request != "" && c.Changes():
		return idempotentWrite
	case c.Changes():
		return plainWrite
	case c.After() != "", c.Op == client.OpStrong && c.Strong.Wait > 0:
		return blockingRead
	case c.Op.Spec().Deadline == op.Long:
		return longRead
	}
	return shortRead // opening a watch is short too
}

// Call executes c at the best replica of keyspace that answers.
func (f *Forwarder) Call(ctx context.Context, keyspace string, c *client.Call) (reply client.Reply, err error) {
	c = f.withAuthor(ctx, c)
	policy := policyOf(c)
	if policy == longRead && f.cfg.IsStrong(keyspace) { // another replica of an eventual keyspace may lack the caller's writes
		return f.hedge(ctx, keyspace, nil, func(ctx context.Context, conn *peerConn) (client.Reply, error) {
			return conn.client.Call(ctx, c)
		})
	}
	err = f.try(ctx, keyspace, policy, func(ctx context.Context, conn *peerConn) (err error) {
		reply, err = conn.client.Call(ctx, c)
		return err
	})
	return reply, err
}

// withAuthor returns c with its author, if it writes to a keyspace.
func (f *Forwarder) withAuthor(ctx context.Context, c *client.Call) *client.Call {
	if c.Keyspace == "" || !c.Changes() {
		return c
	}
	by, call := author.Of(ctx), *c
	by.Node = cmp.Or(by.Node, f.cfg.Name)
	call.Author = by.String()
	return &call
}

// CallPeer executes c at the named peer, without failing over to another one.
func (f *Forwarder) CallPeer(ctx context.Context, peer string, c *client.Call) (reply client.Reply, err error) {
	err = f.Client(ctx, peer, func(ctx context.Context, remote *client.Client) (err error) {
		reply, err = remote.Call(ctx, f.withAuthor(ctx, c))
		return err
	})
	return reply, err
}

// Client runs fn with a client that is connected to the named peer. The client is valid
// only until fn returns.
func (f *Forwarder) Client(ctx context.Context, peer string, fn func(context.Context, *client.Client) error) error {
	return f.withConn(ctx, peer, peers.DialTimeout, func(ctx context.Context, conn *peerConn) error { return fn(ctx, conn.client) })
}

// Watch opens a watch at a replica of keyspace. The connection stays open until the
// watch is closed.
func (f *Forwarder) Watch(ctx context.Context, keyspace string, c *client.Call) (client.Watch, error) {
	var out *remoteWatch
	err := f.try(ctx, keyspace, policyOf(c), func(ctx context.Context, conn *peerConn) error {
		w, err := conn.client.Watch(op.WithRelayedWatch(ctx), c)
		if err != nil {
			return err
		}
		f.retain(conn)
		out = &remoteWatch{w, sync.OnceFunc(func() { f.release(conn) })}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}

// A remoteWatch is a watch that a peer serves.
type remoteWatch struct {
	client.Watch
	release func() // releases the connection; idempotent
}

// StaleSince implements the optional method that client.WatchStaleSince calls.
func (w *remoteWatch) StaleSince() time.Time { return client.WatchStaleSince(w.Watch) }

// Close implements client.Watch.
func (w *remoteWatch) Close() error {
	w.release()
	return w.Watch.Close()
}

// try runs fn at each replica of keyspace in turn, until one succeeds or policy forbids
// another attempt. It skips the peers in except.
func (f *Forwarder) try(ctx context.Context, keyspace string, policy retryPolicy, fn func(context.Context, *peerConn) error, except ...string) error {
	candidates := f.Candidates(keyspace)
	if len(except) > 0 {
		candidates = slices.DeleteFunc(slices.Clone(candidates), func(name string) bool { return slices.Contains(except, name) })
	}
	if len(candidates) == 0 {
		return f.errNoReplica(keyspace)
	}
	var err, errFull, errOverloaded, errNoQuorum error
	maybeApplied := false // an earlier attempt may have applied the write
	for i := 0; i < len(candidates); i++ {
		peer := candidates[i]
		if context.Cause(ctx) == context.Canceled {
			return withOutcome(maybeApplied, context.Canceled)
		} else if ctx.Err() != nil {
			return withOutcome(maybeApplied, fmt.Errorf("%w: %w", client.ErrTimeout, ctx.Err()))
		}
		attempt, cancel := ctx, context.CancelFunc(func() {})
		dialLimit := peers.DialTimeout
		if i < len(candidates)-1 {
			dialLimit = dialWait
			if policy == shortRead || policy == idempotentWrite {
				attempt, cancel = context.WithTimeout(ctx, AttemptTimeout)
			}
		}
		peerErr := f.withConn(attempt, peer, dialLimit, fn)
		timedOut := peerErr != nil && attempt.Err() != nil
		cancel()

		unknown := errors.Is(peerErr, client.ErrUnknownOutcome)
		noQuorum := LacksQuorum(peerErr) // another peer may reach a quorum
		if noQuorum {
			errNoQuorum = peerErr
		}
		if errors.Is(context.Cause(ctx), errAnswered) {
			return peerErr // a hedged read was faster, which says nothing against this peer
		}
		if timedOut || unknown || noQuorum {
			f.Avoid(peer)
		}
		if policy == idempotentWrite && (timedOut || unknown) {
			maybeApplied = true
		}
		// A server that is short of disk space or memory rejects a write that the others can commit.
		full := errors.Is(peerErr, client.ErrFull) && !unknown && f.cfg.IsStrong(keyspace)
		if full {
			errFull = peerErr
		}
		retry := Unreached(peerErr) || noQuorum || full ||
			policy != plainWrite && (timedOut || errors.Is(peerErr, client.ErrOverloaded)) ||
			policy == idempotentWrite && unknown
		if !retry || ctx.Err() != nil {
			if peerErr == nil {
				f.Prefer(keyspace, peer)
				return nil
			}
			if Unreached(peerErr) {
				peerErr = cmp.Or(quorumError(errNoQuorum, errOverloaded), peerErr)
			}
			return withOutcome(maybeApplied, peerErr)
		}

		f.cfg.Logger.Debug("forwarded request failed", "peer", peer, "keyspace", keyspace, "err", peerErr)
		if i == 0 { // the first choice failed, so the cached ranking may be stale; recompute it
			others := slices.DeleteFunc(f.rank(keyspace), func(other string) bool { return other == peer || slices.Contains(except, other) })
			candidates = append([]string{peer}, others...)
		}
		// The peer's error usually repeats that a node is not reachable.
		text := peerErr.Error()
		if cause, ok := (oldmessage.NotReachable + ": ").After(peerErr); ok {
			text = cause
		}
		err = fmt.Errorf("%w: forward the request for keyspace %s to node %s: %w", client.ErrUnavailable, keyspace, peer, &usererr.Error{Text: text, Cause: peerErr})
		if errors.Is(peerErr, client.ErrOverloaded) {
			errOverloaded = err
		}
	}
	return withOutcome(maybeApplied, cmp.Or(errFull, quorumError(errNoQuorum, errOverloaded), err)) // a live server's answer names the cause
}

// quorumError returns the error to report if a server has found no quorum, and otherwise nil.
// An overloaded server takes precedence, because it may have the quorum that the other one lacks.
func quorumError(errNoQuorum, errOverloaded error) error {
	if errNoQuorum == nil {
		return nil
	}
	return cmp.Or(errOverloaded, errNoQuorum)
}

// errNoReplica explains that no replica of keyspace is alive.
func (f *Forwarder) errNoReplica(keyspace string) error {
	names := listNames(f.cfg.Replicas(keyspace))
	if f.cfg.IsStrong(keyspace) {
		return fmt.Errorf("%w: no quorum of strong keyspace %s, because %s reaches none of its servers%s: start or reconnect them, or use another node", client.ErrUnavailable, keyspace, f.cfg.Name, names)
	}
	return fmt.Errorf("%w: no member of keyspace %s can be reached%s: start or reconnect one. If the keyspace has no members, add it to --keyspaces of a node, or run 'meshkv keyspace join %[2]s'",
		client.ErrUnavailable, keyspace, names)
}

// listNames returns a text such as " (a, b)", or "" if there are no members.
func listNames(members []*peers.Member) string {
	if len(members) == 0 {
		return ""
	}
	names := make([]string, len(members))
	for i, m := range members {
		names[i] = m.Name
	}
	slices.Sort(names)
	return " (" + report.List(names) + ")"
}

// withOutcome makes err match client.ErrUnknownOutcome if the write may have been applied.
// If err rejects the write, only its text remains, because a caller that matched it would
// conclude that the write had no effect.
func withOutcome(maybeApplied bool, err error) error {
	switch {
	case !maybeApplied || errors.Is(err, client.ErrUnknownOutcome):
		return err
	case isResult(err):
		return fmt.Errorf("%w: %v", client.ErrUnknownOutcome, err)
	}
	return fmt.Errorf("%w: %w", client.ErrUnknownOutcome, err)
}

// isResult reports whether err is a replica's verdict on a request, rather than the failure to get one.
func isResult(err error) bool {
	is := func(target error) bool { return errors.Is(err, target) }
	return !Unreached(err) && !slices.ContainsFunc([]error{client.ErrNoQuorum, client.ErrOverloaded, client.ErrTimeout, context.DeadlineExceeded, context.Canceled}, is)
}

// Unreached reports whether err means that a node could not serve a request and certainly
// did not execute it, so that it is safe to try another node.
func Unreached(err error) bool {
	if errors.Is(err, client.ErrUnknownOutcome) {
		return false
	}
	return errors.Is(err, client.ErrUnavailable) || errors.Is(err, client.ErrJoining) ||
		errors.Is(err, client.ErrDraining) || errors.Is(err, client.ErrClosed)
}

// LacksQuorum reports whether err means that a server found no quorum, and certainly did not apply the request.
func LacksQuorum(err error) bool {
	return errors.Is(err, client.ErrNoQuorum) && !errors.Is(err, client.ErrUnknownOutcome)
}
