package detour

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"time"
)

const (
	maxReverseDials = 32                     // reverse dials that one member performs concurrently
	requestInterval = 300 * time.Millisecond // between repeats of a request, which is a datagram and may be lost
)

// ErrNoAnswer means that the target of a reverse dial did not come to the meeting point.
var ErrNoAnswer = errors.New("no answer to the request to open a connection (reverse dial)")

// A Request asks a node that cannot be dialed to connect to a meeting point and present the token.
type Request struct {
	Token uint64
	At    uint64 // the member ID of the meeting point
}

// An Invitation describes the reverse dial that an initiator is about to request.
type Invitation struct {
	Target string              // the name of the member that must dial out, for errors
	At     uint64              // see [Request]
	Send   func(Request) error // sends a datagram to the target
}

// await repeats the request until the channel arrived delivers a connection, or is closed.
func (inv Invitation) await(ctx context.Context, token uint64, arrived <-chan net.Conn) (net.Conn, error) {
	again := time.NewTicker(requestInterval)
	defer again.Stop()
	for {
		if err := inv.Send(Request{Token: token, At: inv.At}); err != nil {
			return nil, err
		}
		select {
		case conn, ok := <-arrived:
			if !ok {
				return nil, fmt.Errorf("%w from node %s, which cannot be dialed directly", ErrNoAnswer, inv.Target)
			}
			return conn, nil
		case <-ctx.Done():
			return nil, fmt.Errorf("%w from node %s: %w", ErrNoAnswer, inv.Target, ctx.Err())
		case <-again.C:
		}
	}
}

// InviteToRelay opens a stream by a reverse dial whose meeting point is the relay at the other end
// of conn. It waits for the target for at most timeout. If it fails, it closes conn.
func InviteToRelay(ctx context.Context, conn net.Conn, inv Invitation, timeout time.Duration) (net.Conn, error) {
	token := rand.Uint64()
	if err := presentToken(conn, token, timeout); err != nil {
		conn.Close()
		return nil, err
	}
	arrived := make(chan net.Conn, 1)
	go func() { // this goroutine exits at the latest when conn is closed
		if awaitPartner(conn) == nil {
			arrived <- conn
		} else {
			close(arrived)
		}
	}()
	if _, err := inv.await(ctx, token, arrived); err != nil {
		conn.Close()
		return nil, err
	}
	return &Conn{conn}, nil
}

// Answer is the target's side of a reverse dial, on a connection to the meeting point. It waits for
// the initiator for at most timeout. If it fails, it closes conn.
func Answer(ctx context.Context, conn net.Conn, r Request, timeout time.Duration) (net.Conn, error) {
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	err := presentToken(conn, r.Token, timeout)
	if err == nil {
		err = awaitPartner(conn)
	}
	if !stop() {
		err = ctx.Err()
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return &Conn{conn}, nil
}

func presentToken(conn net.Conn, token uint64, timeout time.Duration) error {
	conn.SetDeadline(time.Now().Add(timeout))
	_, err := conn.Write(binary.BigEndian.AppendUint64(nil, token))
	return err
}

// awaitPartner reads the byte that signalPartner has sent.
func awaitPartner(conn net.Conn) error {
	if _, err := io.ReadFull(conn, make([]byte, 1)); err != nil {
		return err
	}
	return conn.SetDeadline(time.Time{})
}

// An Inbox queues the requests that peers send to this node, and limits how many are answered at
// once. It is safe for concurrent use.
type Inbox struct {
	requests chan Request

	mu         sync.Mutex
	inProgress map[uint64]struct{} // by token
}

// NewInbox returns an empty Inbox.
func NewInbox() *Inbox {
	return &Inbox{requests: make(chan Request, maxReverseDials), inProgress: make(map[uint64]struct{})}
}

// Add queues a request. If the queue is full, the request is dropped, and the initiator will
// repeat it.
func (in *Inbox) Add(r Request) {
	select {
	case in.requests <- r:
	default:
	}
}

// Requests delivers the queued requests. The receiver answers one only if TryStart returns true.
func (in *Inbox) Requests() <-chan Request { return in.requests }

// TryStart marks a request as in progress until Finish is called. It returns false if the same
// request, or too many others, are in progress.
func (in *Inbox) TryStart(r Request) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if _, repeated := in.inProgress[r.Token]; repeated || len(in.inProgress) >= maxReverseDials {
		return false
	}
	in.inProgress[r.Token] = struct{}{}
	return true
}

// Finish undoes TryStart.
func (in *Inbox) Finish(r Request) {
	in.mu.Lock()
	defer in.mu.Unlock()
	delete(in.inProgress, r.Token)
}
