package mesh

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/paths"
)

// This file opens streams to members that cannot be dialed (see relay.go), by asking
// them to dial out instead. This is called a reverse dial. The initiator sends the
// target a packet with a random token and the ID of a meeting point, the rendezvous
// member. The target dials that member, presents the token, and then handles the stream
// like any inbound connection.
//
// If the initiator can be dialed, it is the rendezvous member itself. Otherwise it
// picks one of its relays, and also dials that relay with the same token. The relay
// then copies bytes between the two connections. In a secured cluster the relay cannot
// read the bytes, because TLS runs end to end.
//
// A connection to the rendezvous member starts with a kindRelay handshake, followed by
// [token u64]. Once both parties have arrived, each receives one byte.
const (
	maxRendezvousConns = 1024                   // open inbound rendezvous connections at one member
	maxReverseDials    = 32                     // reverse dials that one member performs concurrently
	reverseDialRetry   = 300 * time.Millisecond // interval between repeats of a reverse dial request, which is a datagram and may be lost
)

// rendezvous pairs up connections that present the same token, and tracks the reverse
// dials that peers request from this node.
type rendezvous struct {
	requests chan reverseDialRequest // reverse dial requests received from peers

	mu         sync.Mutex // protects the fields below
	waiting    map[uint64]chan net.Conn
	inProgress map[uint64]struct{} // tokens of the reverse dials in progress
}

// A reverseDialRequest asks this node, which cannot be dialed, to connect to another
// member and present the token there, so that the requester can reach this node. The
// field at is the memberID of the member to connect to.
type reverseDialRequest struct{ token, at uint64 }

func newRendezvous() rendezvous {
	return rendezvous{requests: make(chan reverseDialRequest, maxReverseDials), waiting: make(map[uint64]chan net.Conn), inProgress: make(map[uint64]struct{})}
}

// pair matches two connections that present the same token. If a goroutine is already
// waiting with token, pair hands conn to it and returns paired == true. Otherwise pair
// returns a channel that will deliver the second connection. A caller that gives up
// waiting on that channel must call cancel.
func (m *rendezvous) pair(token uint64, conn net.Conn) (other <-chan net.Conn, paired bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c, ok := m.waiting[token]; ok {
		delete(m.waiting, token)
		c <- conn // cannot block: c has capacity 1
		return nil, true
	}
	c := make(chan net.Conn, 1)
	m.waiting[token] = c
	return c, false
}

// cancel stops waiting on a channel that the method pair returned. It returns the
// connection that arrived in the meantime, or nil.
func (m *rendezvous) cancel(token uint64, other <-chan net.Conn) net.Conn {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c, ok := m.waiting[token]; ok && c == other {
		delete(m.waiting, token)
	}
	select {
	case conn := <-other:
		return conn
	default:
		return nil
	}
}

// A reverseConn is a stream that was not opened by dialing the target's address. Either
// the target made the connection at the initiator's request (a reverse dial), or a
// gateway did.
type reverseConn struct{ net.Conn }

// CloseWrite half-closes the underlying connection, as [Link.Finish] requires.
func (c *reverseConn) CloseWrite() error { return closeWrite(c.Conn) }

func closeWrite(conn net.Conn) error {
	if c, ok := conn.(*APIConn); ok {
		conn = c.Conn
	}
	if half, ok := conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return conn.Close()
}

// isReverseConn reports whether conn, or the connection beneath its TLS layer, is a
// reverseConn.
func isReverseConn(conn net.Conn) bool {
	if c, ok := conn.(*peerConn); ok {
		return c.reverse
	}
	_, ok := conn.(*reverseConn)
	return ok
}

var errReverseDial = errors.New("no answer to the request to open a connection (reverse dial)")

// reverseDial opens a stream to the named undialable member by asking it to dial out.
func (m *Mesh) reverseDial(ctx context.Context, name string) (net.Conn, error) {
	relay := m.pickRendezvous(name)
	conn, err := m.reverseDialAt(ctx, name, relay)
	if err != nil && relay != "" && !errors.Is(err, context.Canceled) && !errors.Is(err, errNoRoute) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.roster.editPath(name, func(_ *record, p *paths.Peer) { p.MissedRendezvous(time.Now(), relay) })
	}
	return conn, err
}

// reverseDialAt is like reverseDial, given the result of pickRendezvous.
func (m *Mesh) reverseDialAt(ctx context.Context, name, relay string) (net.Conn, error) {
	token := rand.Uint64()
	if relay == "" {
		other, _ := m.rendezvous.pair(token, nil)
		conn, err := m.requestReverseDial(ctx, name, token, memberID(m.self.name), other)
		if err != nil {
			if late := m.rendezvous.cancel(token, other); late != nil {
				late.Close()
			}
			return nil, err
		}
		if _, err := conn.Write([]byte{1}); err != nil {
			conn.Close()
			return nil, err
		}
		return &reverseConn{conn}, nil
	}
	conn, err := m.dialRendezvous(ctx, relay, token)
	if err != nil {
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
	if _, err := m.requestReverseDial(ctx, name, token, memberID(relay), arrived); err != nil {
		conn.Close()
		return nil, err
	}
	return &reverseConn{conn}, nil
}

// pickRendezvous chooses the node that both this node and the named member will dial in
// order to connect to each other. It returns one of this node's nearest relays at random,
// excluding the named member and avoiding those that it has failed to reach. It returns ""
// if there is none, which normally means that the member can dial this node directly.
func (m *Mesh) pickRendezvous(name string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	relays := slices.DeleteFunc(slices.Clone(m.relays.names), func(relay string) bool { return relay == name })
	if len(relays) == 0 {
		return ""
	}
	if rec := m.roster.records[name]; rec != nil {
		relays = rec.path.Rendezvous(time.Now(), relays)
	}
	if active := slices.DeleteFunc(slices.Clone(relays), func(relay string) bool { return m.byName[relay] == nil || !m.byName[relay].active() }); len(active) > 0 {
		relays, _ = paths.Nearest(active, nil, m.distance)
	}
	return relays[rand.IntN(len(relays))]
}

// requestReverseDial asks the named member to dial a rendezvous member and present the
// token. The argument at is the ID of the rendezvous member. The request is repeated
// until the channel arrived delivers a connection or ctx is done.
func (m *Mesh) requestReverseDial(ctx context.Context, name string, token, at uint64, arrived <-chan net.Conn) (net.Conn, error) {
	b := binary.BigEndian.AppendUint64([]byte{magicByte, packetReverseDial}, token)
	b = binary.BigEndian.AppendUint64(b, at)
	again := time.NewTicker(reverseDialRetry)
	defer again.Stop()
	for {
		if err := m.transport.sendReverseDialRequest(b, name); err != nil {
			return nil, err
		}
		select {
		case conn, ok := <-arrived:
			if !ok {
				return nil, fmt.Errorf("%w from node %s, which cannot be dialed directly", errReverseDial, name)
			}
			return conn, nil
		case <-ctx.Done():
			return nil, fmt.Errorf("%w from node %s: %w", errReverseDial, name, ctx.Err())
		case <-again.C:
		}
	}
}

// dialRendezvous connects to a rendezvous member and sends the token. The argument at
// is the member's name.
func (m *Mesh) dialRendezvous(ctx context.Context, at string, token uint64) (net.Conn, error) {
	conn, err := m.dialService(ctx, &m.relay, at)
	if err != nil {
		return nil, err
	}
	conn.SetDeadline(time.Now().Add(m.transport.detourTimeout())) // the partner may need a detour
	if _, err := conn.Write(binary.BigEndian.AppendUint64(nil, token)); err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// awaitPartner reads the byte with which the rendezvous member signals that both
// parties have arrived.
func awaitPartner(conn net.Conn) error {
	if _, err := io.ReadFull(conn, make([]byte, 1)); err != nil {
		return err
	}
	return conn.SetDeadline(time.Time{})
}

// enqueue queues a reverse dial request. If the queue is full, the request is dropped,
// and the initiator will repeat it.
func (m *rendezvous) enqueue(token, at uint64) {
	select {
	case m.requests <- reverseDialRequest{token, at}:
	default:
	}
}

// tryStart marks a request as in progress. It returns false if the same request is
// already in progress, or if maxReverseDials other requests are in progress.
func (m *rendezvous) tryStart(i reverseDialRequest) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, twice := m.inProgress[i.token]; twice || len(m.inProgress) >= maxReverseDials {
		return false
	}
	m.inProgress[i.token] = struct{}{}
	return true
}

func (m *rendezvous) finish(i reverseDialRequest) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.inProgress, i.token)
}

// answerReverseDial dials the rendezvous member named in the request and handles the
// stream as an inbound connection.
func (m *Mesh) answerReverseDial(ctx context.Context, i reverseDialRequest) {
	defer m.rendezvous.finish(i)
	m.mu.Lock()
	name := ""
	if rec := m.roster.ids[i.at]; rec != nil {
		name = rec.member.Name
	}
	m.mu.Unlock()
	if name == "" {
		return
	}
	conn, err := m.dialRendezvous(ctx, name, i.token)
	if err != nil {
		m.cfg.Logger.Debug("cannot open the connection that a peer requested because it cannot dial this node", "at", name, "err", err)
		return
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	err = awaitPartner(conn)
	if !stop() || err != nil {
		conn.Close()
		return
	}
	m.transport.handleReverseConn(&reverseConn{conn})
}

// serveRendezvous handles inbound rendezvous and gateway connections, and reverse dial
// requests, until ctx is done.
func (m *Mesh) serveRendezvous(ctx context.Context, work *sync.WaitGroup) {
	for {
		select {
		case <-ctx.Done():
			return
		case conn := <-m.relay.conns:
			work.Go(func() { m.handleRendezvousConn(ctx, conn) })
		case conn := <-m.gateway.conns:
			work.Go(func() { m.handleGatewayConn(ctx, conn) })
		case i := <-m.rendezvous.requests:
			if m.rendezvous.tryStart(i) {
				work.Go(func() { m.answerReverseDial(ctx, i) })
			}
		}
	}
}

// handleRendezvousConn reads the token from conn and pairs conn with the other party
// that presents the same token.
func (m *Mesh) handleRendezvousConn(ctx context.Context, conn net.Conn) {
	var token [8]byte
	conn.SetDeadline(time.Now().Add(helloTimeout))
	if _, err := io.ReadFull(conn, token[:]); err != nil {
		conn.Close()
		return
	}
	conn.SetDeadline(time.Time{})
	id := binary.BigEndian.Uint64(token[:])
	other, paired := m.rendezvous.pair(id, conn)
	if paired {
		return // the party that arrived first now owns conn
	}
	timeout := time.NewTimer(m.transport.detourTimeout())
	defer timeout.Stop()
	var second net.Conn
	select {
	case second = <-other:
	case <-timeout.C:
		second = m.rendezvous.cancel(id, other)
	case <-ctx.Done():
		second = m.rendezvous.cancel(id, other)
	}
	if second != nil {
		m.splice(conn, second)
		second.Close()
	}
	conn.Close()
}

// splice signals both connections that their partner has arrived, and then copies data
// between them until both directions are closed.
func (m *Mesh) splice(a, b net.Conn) {
	for _, c := range []net.Conn{a, b} {
		if _, err := c.Write([]byte{1}); err != nil {
			return
		}
	}
	m.copyBothWays(a, b)
}

// copyBothWays copies data between two connections until both directions are closed.
func (m *Mesh) copyBothWays(a, b net.Conn) {
	var both sync.WaitGroup
	pipe := func(to, from net.Conn) {
		n, err := io.Copy(to, from)
		m.count.add(&m.count.RelayedBytes, n)
		if err != nil || closeWrite(to) != nil {
			to.Close()
			from.Close()
		}
	}
	m.count.inc(&m.count.Relayed)
	both.Go(func() { pipe(a, b) })
	pipe(b, a)
	both.Wait()
}
