package strong

import (
	"context"
	"encoding/binary"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/model/op"
)

const (
	// maxWait limits how long one call blocks on a lock or a change. The caller repeats
	// the call to wait longer.
	maxWait = 30 * time.Second
	// waitMargin is reserved before a call's deadline for sending its reply.
	waitMargin = 50 * time.Millisecond
	// maxListedWaiters limits the waiters that CallLockInfo returns.
	maxListedWaiters = 100
)

// Call executes one low-level operation of a strong keyspace, such as a transaction, a
// lease grant or a lock request; see client.StrongCallKind.
func (s *Space) Call(ctx context.Context, c *client.StrongCall) (client.StrongReply, error) {
	reply, err := s.call(ctx, c)
	if err == nil {
		reply.Term = s.r.Group().Term()
	}
	return reply, err
}

func (s *Space) call(ctx context.Context, c *client.StrongCall) (client.StrongReply, error) {
	q, err := requestOf(c.Request)
	if err == nil && c.Kind.Spec().Scope == op.StrongName {
		err = checkName(c.Name)
	}
	if err != nil {
		return client.StrongReply{}, err
	}
	admitted, err := s.admit(ctx, c)
	if admitted == nil {
		return client.StrongReply{Session: c.Session}, err
	}
	c = admitted
	switch c.Kind {
	case client.CallTxn:
		return s.txn(ctx, c, q)
	case client.CallProgram:
		return s.runProgram(ctx, c, q)
	case client.CallReserve, client.CallScript, client.CallFlushScripts:
		return s.scriptCall(ctx, c, q)
	case client.CallGrant:
		lease, err := s.grant(ctx, c, q)
		if err == nil {
			s.r.SetLeaseLabel(ctx, lease, c.Label)
		}
		return client.StrongReply{Session: client.SessionID(lease), TTL: c.TTL}, err
	case client.CallKeepAlive:
		if err := s.createKeySession(ctx, c, c.Session); err != nil {
			return client.StrongReply{}, err
		}
		if err := s.checkOwner(ctx, c); err != nil {
			return client.StrongReply{}, err
		}
		if err := s.checkNotRetired(c.Session); err != nil {
			return client.StrongReply{}, err
		}
		ttl, err := s.r.KeepAlive(ctx, machine.LeaseID(c.Session))
		if err == nil {
			s.r.SetLeaseLabel(ctx, machine.LeaseID(c.Session), c.Label)
		}
		return client.StrongReply{Session: c.Session, TTL: ttl.Milliseconds()}, clientError(err)
	case client.CallRevoke:
		return s.revoke(ctx, c, q)
	case client.CallLockInfo:
		return s.lockInfo(ctx, c)
	case client.CallListPool:
		return s.listPool(ctx, c)
	case client.CallCompact:
		return s.simpleCommand(ctx, &machine.Compact{Revision: machine.Revision(c.Revision)}, q)
	case client.CallStatus:
		view, err := s.view(ctx, c.Local)
		if err != nil {
			return client.StrongReply{}, err
		}
		st := view.Status()
		return client.StrongReply{Revision: uint64(st.Revision), Compacted: uint64(st.Compacted)}, nil
	case client.CallRange:
		return s.readRange(ctx, c)
	case client.CallEvents:
		return s.poll(ctx, c)
	case client.CallSessions:
		return s.sessions(ctx, c)
	case client.CallSession:
		return s.session(ctx, c)
	case client.CallLocks:
		return s.locks(ctx, c)
	case client.CallNextPool:
		return s.nextPool(ctx, c)
	case client.CallAcquire:
		return s.acquire(ctx, c, q)
	case client.CallRelease:
		return s.release(ctx, c, q)
	case client.CallAbort:
		return s.simpleCommand(ctx, owned(c, &machine.Abort{Name: c.Name, Claim: claimOf(c)}), q)
	case client.CallProclaim:
		return s.simpleCommand(ctx, owned(c, &machine.Proclaim{Name: c.Name, Token: machine.Token(c.Token), Value: c.Value}), q)
	case client.CallDefinePool:
		if c.First > c.Last {
			return client.StrongReply{}, fmt.Errorf("%w: the pool range from %d to %d is empty", client.ErrBadRequest, c.First, c.Last)
		}
		return s.simpleCommand(ctx, &machine.DefinePool{Pool: machine.Pool{Name: c.Name, First: c.First, Last: c.Last}}, q)
	case client.CallLoadPool:
		return s.loadPool(ctx, c, q)
	case client.CallRemovePool:
		return s.simpleCommand(ctx, &machine.RemovePool{Name: c.Name}, q)
	case client.CallAllocate:
		return s.allocate(ctx, c, q)
	case client.CallFree:
		return s.simpleCommand(ctx, owned(c, &machine.Free{Pool: c.Name, First: c.First, Token: machine.Token(c.Token)}), q)
	}
	return client.StrongReply{}, fmt.Errorf("%w: this node does not know calls of kind %d; it may run an older version than the caller", client.ErrBadRequest, c.Kind)
}

func checkName(name string) error {
	if len(name) == 0 || len(name) > machine.MaxKey {
		return fmt.Errorf("%w: a name must be 1 to %d bytes, got %d", client.ErrBadRequest, machine.MaxKey, len(name))
	}
	return nil
}

// requestOf parses a request ID, which the state machine uses to detect retries. An ID
// of the form CLIENT/NUMBER identifies that client's request with that number. Any
// other ID is treated as a client name, with request number 1.
func requestOf(text string) (machine.Request, error) {
	if text == "" {
		return machine.Request{}, nil
	}
	if len(text) > machine.MaxClientID {
		return machine.Request{}, fmt.Errorf("%w: a request id must be at most %d bytes, got %d", client.ErrBadRequest, machine.MaxClientID, len(text))
	}
	if name, number, ok := strings.Cut(text, "/"); ok && name != "" {
		if n, err := strconv.ParseUint(number, 10, 64); err == nil && n > 0 {
			return machine.Request{Client: name, Number: n}, nil
		}
	}
	return machine.Request{Client: text, Number: 1}, nil
}

func claimOf(c *client.StrongCall) machine.ClaimID {
	return machine.ClaimID{Session: machine.LeaseID(c.Session), Request: c.Claim}
}

// simpleCommand applies a command whose reply has only a revision and a token.
func (s *Space) simpleCommand(ctx context.Context, body machine.Body, q machine.Request) (client.StrongReply, error) {
	d, err := s.do(ctx, body, q)
	return client.StrongReply{Revision: uint64(d.Revision), Token: client.FencingToken(d.Token)}, err
}

func (s *Space) txn(ctx context.Context, c *client.StrongCall, q machine.Request) (client.StrongReply, error) {
	if c.Txn == nil {
		return client.StrongReply{}, fmt.Errorf("%w: no transaction given", client.ErrBadRequest)
	}
	if err := c.Txn.Check(); err != nil {
		return client.StrongReply{}, err
	}
	if !c.Txn.Changes() {
		view, err := s.view(ctx, c.Local)
		if err != nil {
			return client.StrongReply{}, err
		}
		return s.txnAt(view, c)
	}
	txn, err := s.txnOf(c.Txn)
	if err != nil {
		return client.StrongReply{}, err
	}
	if err := s.createKeySessions(ctx, c, c.Txn); err != nil {
		return client.StrongReply{}, err
	}
	d, err := s.do(ctx, owned(c, txn), q)
	if err != nil {
		return client.StrongReply{}, err
	}
	return client.StrongReply{Revision: uint64(d.Revision), Txn: txnResultOf(c.Txn, &d.Txn, d.Revision)}, nil
}

// txnAt executes c.Txn, which must be valid and read-only, against view.
func (s *Space) txnAt(view *machine.View, c *client.StrongCall) (client.StrongReply, error) {
	txn, err := s.txnOf(c.Txn)
	if err != nil {
		return client.StrongReply{}, err
	}
	res := view.Txn(txn)
	if res.Err != nil {
		return client.StrongReply{}, clientError(res.Err)
	}
	return client.StrongReply{Revision: uint64(res.Revision), Txn: txnResultOf(c.Txn, &res.Txn, res.Revision)}, nil
}

// acquire requests a lock, and waits up to c.Wait for the grant.
func (s *Space) acquire(ctx context.Context, c *client.StrongCall, q machine.Request) (client.StrongReply, error) {
	switch {
	case c.Delay < 0 || c.Delay > machine.MaxTTL:
		return client.StrongReply{}, fmt.Errorf("%w: lock delay must be from 0 to 24h", client.ErrBadRequest)
	case c.Mode < client.Exclusive || c.Mode > client.Place || (c.Mode == client.Place) != (c.Places > 0):
		return client.StrongReply{}, fmt.Errorf("%w: a lock must be exclusive, shared, or a semaphore with at least one permit", client.ErrBadRequest)
	}
	d, err := s.do(ctx, owned(c, &machine.Acquire{
		Name: c.Name, Claim: claimOf(c), Mode: machine.Mode(c.Mode), Places: c.Places, Try: c.Try, Delay: uint64(c.Delay), Value: c.Value,
	}), q)
	reply := client.StrongReply{Session: c.Session, Token: client.FencingToken(d.Token), Revision: uint64(d.Revision)}
	if err != nil || d.Token != 0 || c.Wait <= 0 {
		return reply, err
	}
	wait, cancel := waitContext(ctx, c.Wait)
	defer cancel()
	h, err := s.r.AwaitClaim(wait, d.Index, c.Name, claimOf(c))
	if err != nil && wait.Err() != nil && ctx.Err() == nil {
		return reply, nil // the wait timed out, but the lock request stays queued
	}
	reply.Token = client.FencingToken(h.Token)
	return reply, clientError(err)
}

// waitContext returns a context that ends after ms milliseconds, but at the latest
// after maxWait, or waitMargin before the deadline of ctx.
func waitContext(ctx context.Context, ms int64) (context.Context, context.CancelFunc) {
	wait := maxWait
	if ms < maxWait.Milliseconds() {
		wait = time.Duration(ms) * time.Millisecond
	}
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, max(0, time.Until(deadline)-waitMargin))
	}
	return context.WithTimeout(ctx, wait)
}

// lockInfo returns the holders and waiters of a lock. The reply's Revision is not a
// revision here, but a hash of those two lists. If c.Wait is set, lockInfo first blocks
// until the hash differs from c.Revision, that is, until the lock changes. The reply's
// Known is true if a quorum confirmed that the state is current.
func (s *Space) lockInfo(ctx context.Context, c *client.StrongCall) (client.StrongReply, error) {
	wait, cancel := ctx, context.CancelFunc(func() {})
	if c.Wait > 0 {
		wait, cancel = waitContext(ctx, c.Wait)
	}
	defer cancel()
	known, err := s.r.Read(wait)
	if err != nil && c.Wait <= 0 {
		return client.StrongReply{}, clientError(err)
	}
	for {
		view, changed, forget := s.r.LockChange(c.Name)
		reply := client.StrongReply{
			Holders: holdersOf(view.Holders(c.Name)), Waiting: holdersOf(view.Waiting(c.Name, maxListedWaiters)), Known: known != nil,
		}
		reply.Revision = fingerprint(reply.Holders, reply.Waiting)
		if c.Wait <= 0 || reply.Revision != c.Revision || wait.Err() != nil {
			forget()
			if c.Wait <= 0 { // a caller that waits is observing an election, and does not need the sessions' origins
				s.addOrigins(ctx, view, reply.Holders, reply.Waiting)
				if len(reply.Holders) == 0 {
					reply.Holders = s.reservedHolder(view, c.Name)
				}
			}
			return reply, nil
		}
		select {
		case <-changed:
		case <-wait.Done():
			// The quorum read from before the wait no longer proves that the state is
			// current, so repeat it.
			known = nil
			last, stop := context.WithTimeout(ctx, waitMargin)
			if v, err := s.r.Read(last); err == nil {
				known = v
			}
			stop()
		}
		forget()
	}
}

// fingerprint returns a nonzero hash of a lock's holders and waiters.
func fingerprint(lists ...[]client.LockHolder) uint64 {
	h := xxhash.New()
	for _, list := range lists {
		for _, l := range list {
			var b []byte
			for _, u := range [...]uint64{uint64(l.Session), uint64(l.Token), uint64(l.Mode), uint64(len(l.Value))} {
				b = binary.LittleEndian.AppendUint64(b, u)
			}
			b = strconv.AppendBool(b, l.Delayed)
			h.Write(append(b, l.Value...))
		}
		h.Write([]byte{'|'})
	}
	return h.Sum64() | 1
}

func (s *Space) allocate(ctx context.Context, c *client.StrongCall, q machine.Request) (client.StrongReply, error) {
	if len(c.Label) > machine.MaxLabel {
		return client.StrongReply{}, fmt.Errorf("%w: a label must be at most %d bytes, got %d", client.ErrBadRequest, machine.MaxLabel, len(c.Label))
	}
	if err := s.occupyReservedBlocks(ctx, c.Name); err != nil {
		return client.StrongReply{}, err
	}
	size := max(c.Size, 1)
	d, err := s.do(ctx, owned(c, &machine.Allocate{
		Pool: c.Name, Size: size, Align: c.Align, At: c.First, Exact: c.Exact, Session: machine.LeaseID(c.Session), Label: c.Label,
	}), q)
	return client.StrongReply{First: d.First, Size: size, Token: client.FencingToken(d.Token)}, err
}

func (s *Space) listPool(ctx context.Context, c *client.StrongCall) (client.StrongReply, error) {
	view, err := s.view(ctx, c.Local)
	if err != nil {
		return client.StrongReply{}, err
	}
	if view.Pool(c.Name) == nil {
		return client.StrongReply{}, clientError(machine.ErrPoolNotFound)
	}
	var reply client.StrongReply
	size := 0
	view.Allocations(c.Name, c.First, func(a *machine.Allocation) bool {
		reply.Allocations = append(reply.Allocations, client.Allocation{
			First: a.First, Size: a.Size, Token: client.FencingToken(a.Token), Session: client.SessionID(a.Session), Label: a.Label,
		})
		size += 64 + len(a.Label)
		return size < listBytes
	})
	return reply, nil
}

// listBytes limits the size of the allocations in one reply. The caller pages through
// the rest.
const listBytes = 1 << 20
