package detour

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"net"
	"sync"
	"time"
)

// A Rendezvous is the meeting point of reverse dials. It pairs up connections that present the same
// token, and is safe for concurrent use.
//
// In a reverse dial, the initiator sends the target a [Request] with a random token and the ID of a
// meeting point. The target dials that member, presents the token ([Answer]), and then handles the
// stream like any inbound connection. If the initiator can be dialed, it is the meeting point itself
// ([Rendezvous.Invite]). Otherwise it dials one of its relays with the same token ([InviteToRelay]),
// and the relay copies bytes between the two connections.
//
// After its handshake, a connection to the meeting point starts with [token u64]. Once both parties
// have arrived, each receives one byte.
type Rendezvous struct {
	copier *Copier

	mu      sync.Mutex
	waiting map[uint64]chan net.Conn // by token
}

// NewRendezvous returns a Rendezvous that passes on streams with the given Copier.
func NewRendezvous(c *Copier) *Rendezvous {
	return &Rendezvous{copier: c, waiting: make(map[uint64]chan net.Conn)}
}

// Invite opens a stream by a reverse dial whose meeting point is this node.
func (r *Rendezvous) Invite(ctx context.Context, inv Invitation) (net.Conn, error) {
	token := rand.Uint64()
	other, _ := r.pair(token, nil)
	conn, err := inv.await(ctx, token, other)
	if err != nil {
		if late := r.cancel(token, other); late != nil {
			late.Close()
		}
		return nil, err
	}
	if err := signalPartner(conn); err != nil {
		conn.Close()
		return nil, err
	}
	return &Conn{conn}, nil
}

// Serve takes ownership of an inbound connection, and pairs it with the other party that presents
// the same token within timeout.
func (r *Rendezvous) Serve(ctx context.Context, conn net.Conn, timeout time.Duration) {
	var request [8]byte
	if readRequest(conn, request[:]) != nil {
		conn.Close()
		return
	}
	token := binary.BigEndian.Uint64(request[:])
	other, paired := r.pair(token, conn)
	if paired {
		return // the party that arrived first now owns conn
	}
	defer conn.Close()
	giveUp := time.NewTimer(timeout)
	defer giveUp.Stop()
	var second net.Conn
	select {
	case second = <-other:
	case <-giveUp.C:
		second = r.cancel(token, other)
	case <-ctx.Done():
		second = r.cancel(token, other)
	}
	if second == nil {
		return
	}
	defer second.Close()
	if signalPartner(conn) == nil && signalPartner(second) == nil {
		r.copier.Copy(conn, second)
	}
}

// signalPartner notifies one party that the other has arrived.
func signalPartner(conn net.Conn) error {
	_, err := conn.Write([]byte{1})
	return err
}

// pair matches two connections that present the same token. If a goroutine is already
// waiting with token, pair hands conn to it and returns paired == true. Otherwise pair
// returns a channel that will deliver the second connection. A caller that gives up
// waiting on that channel must call cancel.
func (r *Rendezvous) pair(token uint64, conn net.Conn) (other <-chan net.Conn, paired bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c, ok := r.waiting[token]; ok {
		delete(r.waiting, token)
		c <- conn // cannot block: c has capacity 1
		return nil, true
	}
	c := make(chan net.Conn, 1)
	r.waiting[token] = c
	return c, false
}

// cancel stops waiting on a channel that the method pair returned. It returns the
// connection that arrived in the meantime, or nil.
func (r *Rendezvous) cancel(token uint64, other <-chan net.Conn) net.Conn {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c, ok := r.waiting[token]; ok && c == other {
		delete(r.waiting, token)
	}
	select {
	case conn := <-other:
		return conn
	default:
		return nil
	}
}
