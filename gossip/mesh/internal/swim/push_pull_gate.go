package swim

import (
	"context"
	"net"
	"sync"
	"time"
)

const (
	// MaxServedPushPulls is the number of inbound push/pulls that an Agent serves at once.
	MaxServedPushPulls  = 4
	maxWaitingPushPulls = 256
	// pushPullWait is half of the time after which the initiator gives up.
	pushPullWait = 2500 * time.Millisecond
	// pushPullTurn is the longest time for which one exchange makes others wait, so that a
	// few stalled peers cannot block all exchanges.
	pushPullTurn = time.Second
)

// A pushPullGate limits the inbound push/pulls that a node serves at once. Each costs CPU
// time in proportion to the cluster's size, and a seed receives hundreds in a mass start.
// Served together, they would all time out and be retried, and would delay the acks and
// refutations that keep the seed from being declared failed. A pushPullGate is safe for
// concurrent use.
type pushPullGate struct {
	served, waiting chan struct{} // semaphores
}

func newPushPullGate() pushPullGate {
	return pushPullGate{served: make(chan struct{}, MaxServedPushPulls), waiting: make(chan struct{}, maxWaitingPushPulls)}
}

// admit waits for the turn of the push/pull on conn, and returns a connection whose Close
// ends the turn. It returns false if the answer would come too late to be useful.
func (g pushPullGate) admit(ctx context.Context, conn net.Conn) (net.Conn, bool) {
	select {
	case g.waiting <- struct{}{}:
		defer func() { <-g.waiting }()
	default:
		return conn, false
	}
	select {
	case g.served <- struct{}{}:
	case <-time.After(pushPullWait):
		return conn, false
	case <-ctx.Done():
		return conn, false
	}
	endTurn := sync.OnceFunc(func() { <-g.served })
	return &admittedConn{conn, endTurn, time.AfterFunc(pushPullTurn, endTurn)}, true
}

type admittedConn struct {
	net.Conn
	endTurn func()
	expiry  *time.Timer
}

func (c *admittedConn) Close() error {
	c.expiry.Stop()
	c.endTurn()
	return c.Conn.Close()
}
