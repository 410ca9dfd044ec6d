package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/meshkv/meshkv/internal/model/token"
)

// sessionSlots is how many operations of a RoamingSession may run concurrently in one
// keyspace. Each operation returns a consistency token, and the limit ensures that
// these can be joined without exceeding the maximum token size.
const sessionSlots = 8

// A RoamingSession gives a sequence of reads and writes in eventual keyspaces the
// following guarantees, whichever nodes serve them. [RoamingSession.Token] extends the
// guarantees to other processes.
//
//   - Read your writes: a read returns what the session wrote, or something newer.
//   - Monotonic reads: a read never returns an older state than an earlier read.
//   - Monotonic writes, and writes follow reads: on every node, a write supersedes the
//     values of its key that the session has written or read.
//
// Each operation first waits until its serving node has seen everything that the
// session's earlier serving nodes had seen. If that does not happen before the
// deadline, for example during a partition, the operation has no effect and returns
// ErrNotCaughtUp.
//
// A RoamingSession is safe for concurrent use. Concurrent operations are not ordered
// with respect to each other, and only a few run at a time. Watches get no guarantees.
// Calls on strong keyspaces need none, and pass through unchanged.
type RoamingSession struct {
	mu        sync.Mutex // protects keyspaces
	keyspaces map[string]*sessionState
}

// NewSession returns a RoamingSession that has seen no writes. It holds no resources
// and need not be closed. It is unrelated to the lease sessions of [Strong].
func NewSession() *RoamingSession { return &RoamingSession{keyspaces: make(map[string]*sessionState)} }

// Keyspace returns a handle that runs the operations of ks within the session. One
// session may wrap handles on the same keyspace from any number of connections and
// embedded nodes of one cluster. The returned handle rejects consistency tokens in the
// options After and Seen; pass those to Follow.
func (s *RoamingSession) Keyspace(ks Keyspace) Keyspace {
	return NewKeyspace(sessionCaller{ks, s.state(ks.Name())}, ks.Name())
}

// Token returns a consistency token for everything the session has seen in a keyspace,
// or "" if it has seen nothing. Pass it to another session's Follow, or to the After
// option of a single operation.
func (s *RoamingSession) Token(keyspace string) Token {
	l := s.state(keyspace)
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.token
}

// Follow orders the session's later operations after the writes that t identifies. t
// can come from another session, from a Token option or from a Version, and must belong
// to the same keyspace. Follow returns ErrBadRequest if t is invalid, and ErrTooLarge
// if the combined token would be too large. In both cases the session is unchanged.
func (s *RoamingSession) Follow(keyspace string, t Token) error {
	if t == "" {
		return nil
	}
	parsed, err := t.parse()
	if err != nil {
		return err
	}
	base, _, _ := strings.Cut(keyspace, "~") // strip the suffix, because the tokens of keyspace NAME~eventual carry the hash of NAME alone
	if parsed.Keyspace != 0 && parsed.Keyspace != token.KeyspaceHash(base) {
		return fmt.Errorf("%w: the consistency token does not belong to keyspace %s", ErrBadRequest, keyspace)
	}
	return s.state(keyspace).observe("", t)
}

func (s *RoamingSession) state(keyspace string) *sessionState {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.keyspaces[keyspace]
	if l == nil {
		l = &sessionState{slots: make(chan struct{}, sessionSlots)}
		s.keyspaces[keyspace] = l
	}
	return l
}

// A sessionState is the state of a RoamingSession in one keyspace.
type sessionState struct {
	slots chan struct{} // semaphore that limits concurrent operations

	mu    sync.Mutex // protects the fields below
	token Token
	lost  error // set permanently if a write could not be added to token; all later operations fail with it
}

// observe merges an operation's result into the session's token. The argument after is
// the token that the operation waited for, and seen is the token that it returned. If
// the merge fails, the session cannot guarantee that later operations see this one, so
// the caller must not return the operation's result.
func (l *sessionState) observe(after, seen Token) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lost != nil || seen == after {
		return l.lost
	}
	joined, err := l.token.join(after, seen)
	if err == nil {
		l.token = joined
	}
	return err
}

// fail marks the session as broken, because err prevented a write from being recorded
// in its token.
func (l *sessionState) fail(err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lost == nil {
		l.lost = fmt.Errorf("the session lost track of its writes and can no longer guarantee consistency; create a new one with NewSession: %w", err)
	}
	return l.lost
}

// current returns the token that a new operation must wait for.
func (l *sessionState) current() (Token, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.token, l.lost
}

// acquire waits for a free slot and takes it.
func (l *sessionState) acquire(ctx context.Context) error {
	select {
	case l.slots <- struct{}{}:
		return nil
	default:
	}
	select {
	case l.slots <- struct{}{}:
		return nil
	case <-ctx.Done():
		return contextError(ctx.Err())
	}
}

var errGivenToken = fmt.Errorf("%w: an operation in a RoamingSession cannot be given its own consistency token: pass the token to RoamingSession.Follow instead", ErrBadRequest)

// A sessionCaller executes calls on a keyspace within a RoamingSession.
type sessionCaller struct {
	ks    Keyspace
	state *sessionState
}

func (c sessionCaller) Call(ctx context.Context, call *Call) (r Reply, err error) {
	own, l := call.cloneOptions(), c.state
	after, out := own.tokens()
	switch {
	case after == nil:
		return call.On(ctx, c.ks)
	case *after != "" && !call.laterPage: // later pages of a listing carry the previous page's token, which the session already covers
		return r, errGivenToken
	}
	if err := l.acquire(ctx); err != nil {
		return r, err
	}
	defer func() { <-l.slots }()
	for callerOut := *out; ; {
		known, err := l.current()
		if err != nil {
			return r, err
		}
		seen := known
		*after, *out = known, &seen
		r, err = own.On(ctx, c.ks)
		lost := l.observe(known, seen)
		if lost != nil && call.Changes() { // the write happened but is missing from the token, so the session is broken
			lost = l.fail(lost)
		} else if errors.Is(lost, ErrTooLarge) && ctx.Err() == nil {
			continue // concurrent operations made the joined token too large; repeat the read with the current token
		}
		if lost != nil && (err == nil || errors.Is(err, ErrNotFound)) {
			err = lost
		}
		if callerOut != nil {
			*callerOut = seen
		}
		return r, err
	}
}

func (c sessionCaller) Watch(ctx context.Context, call *Call) (Watch, error) {
	return c.ks.Watch(ctx, call.Key, call.Watch)
}
