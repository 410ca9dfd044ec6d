package api

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/vault"
)

// localClient is the client name of processes on the node's machine that present no
// credential. It has no permissions until some are granted.
const localClient = "local"

// A principal is the sender of requests, as identified by the credentials of a request
// or connection. It is safe for concurrent use.
type principal struct {
	vault      *vault.Vault
	via        via
	addr       string
	credential trust.Fingerprint // fingerprint of the presented access token or TLS key
	peer       trust.ID          // identity of the calling node, if via is viaNode
	permissive bool              // permissive mode: a caller without credentials may do everything
	signIn     *signIn           // set if the principal is a signed-in browser
	// untracked means that the server is not notified when the principal's connection
	// closes, so unauthorizedTracker cannot count that connection as open.
	untracked bool

	cached atomic.Pointer[permissions]
	// unauthorized is set once the principal has made a call that only permissive mode
	// allowed. It is protected by unauthorizedTracker.mu.
	unauthorized *unauthorizedAddr
}

// via is how a principal authenticated, as recorded in the audit log.
type via string

const (
	viaNothing     via = "none" // a remote client without credentials
	viaSocket      via = "socket"
	viaLocal       via = "local"
	viaToken       via = "token"
	viaCertificate via = "certificate"
	viaNode        via = "node"
)

// principalOf identifies the sender of an HTTP request.
func (s *service) principalOf(r *http.Request) *principal {
	if s.opts.Nodes {
		v := &principal{vault: s.opts.Security, addr: r.RemoteAddr, via: viaNode}
		if c, ok := r.Context().Value(peerKey{}).(peerConn); ok {
			peer, _ := v.vault.Peer(c.ConnectionState()) // zero if the peer has no valid certificate
			v.peer = peer.ID
		}
		v.permissive = s.opts.Permissive && v.peer == trust.ID{}
		return v
	}
	local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	header := r.Header.Get("Authorization")
	if scheme, token, _ := strings.Cut(header, " "); strings.EqualFold(scheme, "Bearer") && token != "" {
		header = strings.TrimSpace(token)
	}
	return s.applySignIn(s.principalFor(Visit{Local: local, Remote: textAddr(r.RemoteAddr), TLS: r.TLS, Token: header}), r)
}

// A textAddr is a net.Addr for the string in http.Request.RemoteAddr.
type textAddr string

func (a textAddr) Network() string { return "tcp" }
func (a textAddr) String() string  { return string(a) }

func isLoopback(addr string) bool {
	at, err := netip.ParseAddrPort(addr)
	return err == nil && at.Addr().Unmap().IsLoopback()
}

// peerKey is the context key of a request's connection, which is a peerConn if it comes
// from another node.
type peerKey struct{}

// A peerConn is a connection from another node, handed over by the mesh port.
type peerConn interface {
	ConnectionState() tls.ConnectionState
}

// withPeer stores c in the context of its requests.
func withPeer(ctx context.Context, c net.Conn) context.Context {
	if counted, ok := c.(*countedConn); ok {
		c = counted.Conn
	}
	return context.WithValue(ctx, peerKey{}, c)
}

// permissions is an immutable snapshot of what a principal may do. It is valid until
// the cluster's clients or revocations change, or the credential expires.
type permissions struct {
	via    via
	all    bool       // unrestricted access
	peer   trust.Kind // kind of the calling node; 0 for clients
	name   string     // client name; empty if the credential is unknown
	grants trust.Grants
	// strict holds the permissions that the principal would have without permissive
	// mode. It is nil unless the principal has unrestricted access only because of that
	// mode.
	strict *permissions

	changed <-chan struct{}
	until   time.Time        // when the credential expires; zero if it never does
	now     func() time.Time // the wall clock against which s.until is checked
	signIn  *signIn          // browser session whose end also invalidates the snapshot, or nil
}

// permissions returns the principal's current permissions, from a cache while they are
// valid.
func (v *principal) permissions() *permissions {
	if s := v.cached.Load(); s != nil && !s.expired() {
		return s
	}
	if v.signIn.expired() {
		return &permissions{via: viaNothing, changed: v.vault.Changed()}
	}
	all := v.via == viaSocket || v.permissive && (v.via == viaNothing || v.via == viaLocal || v.via == viaNode)
	s := &permissions{via: v.via, all: all, signIn: v.signIn, changed: v.vault.Changed()} // get the channel before reading the records, so that no change is missed
	v.vault.Trust(func(store *trust.Store) {
		switch v.via {
		case viaNode:
			if store.Check(v.peer) == nil {
				s.peer = v.peer.Kind
			}
		case viaLocal:
			known, _ := store.Client(localClient)
			s.name, s.grants = localClient, known.Grants
		case viaToken, viaCertificate:
			known, _ := store.ClientWith(v.credential, v.vault.Now())
			s.name, s.grants = known.Name, known.Grants
			for _, c := range known.Credentials {
				if (c.Secret == v.credential || c.Key == v.credential) && c.Until != 0 {
					s.until, s.now = time.Unix(int64(c.Until), 0), v.vault.Now
				}
			}
		}
	})
	if all && (v.via == viaNothing || v.via == viaLocal) {
		strict := *s
		strict.all, s.strict = false, &strict
	}
	v.cached.Store(s)
	return s
}

func (s *permissions) expired() bool {
	return wait.Closed(s.changed) || !s.until.IsZero() && !s.now().Before(s.until) || s.signIn.expired()
}

// awaitChange blocks until the permissions may have changed, or until the given channel
// is closed.
func (s *permissions) awaitChange(done <-chan struct{}) {
	var end <-chan time.Time
	var signedOut <-chan struct{}
	var until time.Time // on the system clock, which may differ from s.now
	if !s.until.IsZero() {
		until = time.Now().Add(s.until.Sub(s.now()))
	}
	if s.signIn != nil {
		signedOut = s.signIn.ended
		if until.IsZero() || s.signIn.until.Before(until) {
			until = s.signIn.until
		}
	}
	if !until.IsZero() {
		timer := time.NewTimer(time.Until(until))
		defer timer.Stop()
		end = timer.C
	}
	select {
	case <-s.changed:
	case <-end:
	case <-signedOut:
	case <-done:
	}
}

// An errUnauthenticated is a client.ErrDenied for a caller without a valid credential.
// It is reported with HTTP status 401.
type errUnauthenticated struct{ error }

func (e errUnauthenticated) Unwrap() error { return e.error }

var errClientsNotSynced = fmt.Errorf("%w: this node has not received its cluster's access tokens and permissions yet, so it cannot check this client; retry, or use another node", client.ErrJoining)

// unknown reports whether the principal is a client of which the node has no record.
func (s *permissions) unknown() bool {
	switch s.via {
	case viaToken, viaCertificate:
		return s.name == ""
	case viaLocal:
		return len(s.grants) == 0
	}
	return false
}

// requireAny returns an error if the principal has no permissions at all.
func (s *permissions) requireAny() error {
	switch {
	case s.all, s.peer != 0, len(s.grants) > 0:
		return nil
	case s.via == viaNode:
		return fmt.Errorf("%w: request from another node rejected: the node was revoked, or presented no certificate of this cluster", client.ErrDenied)
	case s.name == localClient && s.via == viaLocal:
		return errUnauthenticated{fmt.Errorf("%w: local processes without an access token have no permissions yet: grant some with \"meshkv token local --read KEYSPACE\", "+
			"or create an access token with \"meshkv token NAME --read KEYSPACE\"", client.ErrDenied)}
	case s.via == viaNothing:
		return errUnauthenticated{fmt.Errorf("%w: an access token is missing: create one with \"meshkv token NAME --read KEYSPACE\"", client.ErrDenied)}
	case s.name == "":
		return errUnauthenticated{fmt.Errorf("%w: no client has this access token. The token may be expired, replaced or removed; create a new one with \"meshkv token NAME\"", client.ErrDenied)}
	}
	return s.errMissing(trust.Read, "")
}

// errMissing returns the error for a missing permission, including the command that
// grants it.
func (s *permissions) errMissing(right trust.Right, keyspace string) error {
	where, pattern := "keyspace "+keyspace, strings.TrimSuffix(keyspace, "~eventual")
	switch {
	case strings.HasPrefix(keyspace, "_") && keyspace != client.ServicesKeyspace: // the cluster itself, or a system keyspace
		right, where, pattern = trust.Admin, "the cluster", "'*'"
	case keyspace == "*":
		where, pattern = "all keyspaces", "'*'"
	case client.CheckKeyspaceAddress(keyspace) != nil:
		where, pattern = "any keyspace", "KEYSPACE"
	}
	return s.errLacks(right, "this request in "+where, pattern)
}

// errLacks returns the error for a missing permission on subject, which a grant for pattern
// would give.
func (s *permissions) errLacks(right trust.Right, subject, pattern string) error {
	err := fmt.Errorf("%w: client %s lacks %v permission for %s: grant it with \"meshkv token %s --%v %s\"",
		client.ErrDenied, s.name, right, subject, s.name, right, pattern)
	if s.name == localClient && right == trust.Admin { // the usual advice would make every local process an administrator
		err = fmt.Errorf("%w: client %s lacks admin permission for %s: run the meshkv command with sudo, or use an access token from \"meshkv token NAME --admin %s\"",
			client.ErrDenied, s.name, subject, pattern)
	}
	if s.via == viaLocal {
		return errUnauthenticated{err}
	}
	return err
}

// allowsAnyKey reports whether the principal has a permission on at least part of a
// keyspace.
func (s *permissions) allowsAnyKey(right trust.Right, keyspace string) bool {
	for _, g := range s.grants {
		if g.Allows(right, keyspace, trust.Prefix(g.Prefix)) {
			return true
		}
	}
	return false
}

// checkPeer rejects the calls that another node may not make. It allows all remaining
// calls, because a node checks its client's permissions before it forwards a call.
func (s *permissions) checkPeer(c *client.Call) error {
	if c.Op == client.OpLeave || c.Op == client.OpLeaveByForce {
		return fmt.Errorf("%w: a node cannot be made to leave by another node", client.ErrDenied)
	}
	if s.peer == trust.Server || anyNodeMayForward(c) {
		return nil
	}
	if isAdminCall(c) {
		return fmt.Errorf("%w: operation %v is accepted only from servers, but was forwarded by a non-server node; send the request directly to a server", client.ErrDenied, c.Op)
	}
	return nil
}
