package client

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// A node that is cut off from the voters of a strong keyspace keeps its connections, but cannot serve the
// keyspace. A client with several addresses then looks for a node that can. It moves only once it has
// found one, because a move interrupts its watches, and the whole cluster may have lost the quorum.

const (
	// probeTimeout limits a test whether a node reaches the quorum.
	probeTimeout = 2 * time.Second
	// The pause between two rounds of a search for such a node grows between these bounds.
	minSearchDelay, maxSearchDelay = time.Second, 10 * time.Second
	maxSearchRounds                = 30
)

// noteOutage starts a search for another node, unless one is running, after the node of cn has failed
// to serve the call.
func (c *Client) noteOutage(cn *conn, call *Call) {
	if len(c.addrs) == 1 || call.Keyspace == "" || call.Member != "" {
		return
	}
	select {
	case cn.outages <- quorumProbes(call):
	default:
	}
}

// quorumProbes returns two reads that need the quorum of the call's keyspace. A client that may make the
// call is likely to have the permission for the first, so that the node does not audit a denial.
func quorumProbes(call *Call) []*Call {
	key := call.Key
	if call.Strong != nil {
		key = call.Strong.Name
	}
	reader := &Call{Op: OpGet, Keyspace: call.Keyspace, Key: key + "\x00", Get: &GetOptions{Linearizable: true}}
	writer := &Call{Op: OpStrong, Keyspace: call.Keyspace, Strong: &StrongCall{Kind: CallSession, Session: 1}}
	if call.Changes() {
		return []*Call{writer, reader}
	}
	return []*Call{reader, writer}
}

// searchOnOutages runs one search at a time until cn fails. movedFor holds the probes of the search
// that has led to cn, or nil.
func (c *Client) searchOnOutages(cn *conn, movedFor []*Call) {
	for {
		select {
		case probes := <-cn.outages:
			c.search(cn, probes, movedFor)
		case <-cn.failed:
			return
		}
	}
}

// search moves the client from cn to a node that reaches the quorum. It gives up when the node of cn
// answers again, or after maxSearchRounds without another outage.
func (c *Client) search(cn *conn, probes, movedFor []*Call) {
	delay := minSearchDelay
	for round := 0; round < maxSearchRounds && c.lacksQuorum(cn, probes); round++ {
		for i, addr := range c.addrs {
			if addr != cn.addr && !wait.Closed(cn.failed) && c.isBetter(addr, cn, probes, movedFor) {
				c.opts.Logger.Warn("the node cannot reach a quorum; moving to another one", "from", cn.addr, "to", addr)
				cn.move.Store(&move{i, probes})
				cn.fail(ErrNoQuorum)
				return
			}
		}
		select {
		case <-time.After(delay/2 + rand.N(delay/2)):
		case <-cn.failed:
			return
		}
		delay = backoff.Next(delay, minSearchDelay, maxSearchDelay)
		select {
		case probes = <-cn.outages:
			round = 0
		default:
		}
	}
}

// A move is the result of a search.
type move struct {
	to     int // an index of Client.addrs
	probes []*Call
}

// isBetter reports whether the node at addr passes the probes, and that of current does not. In a
// partition, each side may have the quorum of another keyspace, so a move must not undo the previous one.
func (c *Client) isBetter(addr string, current *conn, probes, movedFor []*Call) bool {
	other, err := c.connect(c.lifetime, addr)
	if err != nil {
		return false
	}
	defer other.fail(ErrClosed)
	err = c.probe(other, probes)
	if err != nil && !isAny(err, ErrSessionLost, ErrNotFound) || isAny(err, ErrNoKeyspace) {
		return false
	}
	if movedFor != nil && c.lacksQuorum(other, movedFor) && !c.lacksQuorum(current, movedFor) {
		return false
	}
	return c.lacksQuorum(current, probes) // the cluster may just have elected a leader
}

func (c *Client) lacksQuorum(cn *conn, probes []*Call) bool {
	err := c.probe(cn, probes)
	return isOutage(err) && !isAny(err, ErrOverloaded)
}

// probe returns the result of the first of the probes that the node does not deny.
func (c *Client) probe(cn *conn, probes []*Call) (err error) {
	ctx, cancel := context.WithTimeout(c.lifetime, probeTimeout)
	defer cancel()
	for _, call := range probes {
		var reply rawReply
		if _, err = cn.call(ctx, call, probeTimeout-replyMargin, &reply); err != nil {
			return contextError(err)
		}
		if err = reply.err; !isAny(err, ErrDenied) {
			break
		}
	}
	return err
}
