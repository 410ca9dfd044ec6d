package swim

import (
	"net"
	"time"
)

const (
	// MaxServedPushPulls is the number of inbound push/pulls that an Agent serves at once. Each
	// costs CPU time in proportion to the cluster's size.
	MaxServedPushPulls = 4
	// pushPullWait is half of the time after which the initiator gives up.
	pushPullWait = 2500 * time.Millisecond
)

// An admittedConn is a push/pull whose turn at the gate ends with Close.
type admittedConn struct {
	net.Conn
	endTurn func()
}

func (c admittedConn) Close() error {
	c.endTurn()
	return c.Conn.Close()
}
