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
	// The pause between two searches for such a node grows between these bounds.
	minSearchDelay, maxSearchDelay = time.Second, 10 * time.Second
)

// noteOutage starts a search for another node, unless one is running, after the node of cn has failed
// to serve the call.
func (c *Client) noteOutage(cn *conn, call *Call) {
	if len(c.addrs) == 1 || call.Keyspace == "" || call.Member != "" {
		return
	}
	probes := quorumProbes(call)
	select {
	case cn.outages <- probes:
	default:
	}
}

// quorumProbes returns reads that need the quorum of the call's keyspace. A client that may make the
// call has the permission for at least one of them.
func quorumProbes(call *Call) []*Call {
	key := call.Key
	if call.Strong != nil {
		key = call.Strong.Name
	}
	return []*Call{
		{Op: OpStrong, Keyspace: call.Keyspace, Strong: &StrongCall{Kind: CallStatus}},
		{Op: OpStrong, Keyspace: call.Keyspace, Strong: &StrongCall{Kind: CallSession, Session: 1}},
		{Op: OpGet, Keyspace: call.Keyspace, Key: key + "\x00", Get: &GetOptions{Linearizable: true}},
	}
}

// searchOnOutages runs one search at a time until cn fails.
func (c *Client) searchOnOutages(cn *conn) {
	for {
		select {
		case probes := <-cn.outages:
			c.search(cn, probes)
		case <-cn.failed:
			return
		}
	}
}

// search moves the client from cn to a node that reaches the quorum. It gives up when the node of cn
// answers again.
func (c *Client) search(cn *conn, probes []*Call) {
	for delay := minSearchDelay; isOutage(c.probe(cn, probes)); delay = backoff.Next(delay, minSearchDelay, maxSearchDelay) {
		for i, addr := range c.addrs {
			if addr != cn.addr && !wait.Closed(cn.failed) && c.reachesQuorum(addr, probes) {
				if isOutage(c.probe(cn, probes)) { // or else the cluster has just elected a leader
					c.opts.Logger.Warn("the node reaches no quorum; moving to another one", "from", cn.addr, "to", addr)
					cn.successor.Store(&i)
					cn.fail(ErrNoQuorum)
				}
				return
			}
		}
		select {
		case <-time.After(delay/2 + rand.N(delay/2)):
		case <-cn.failed:
			return
		}
	}
}

func (c *Client) reachesQuorum(addr string, probes []*Call) bool {
	cn, err := c.connect(c.lifetime, addr)
	if err != nil {
		return false
	}
	defer cn.fail(ErrClosed)
	err = c.probe(cn, probes)
	return err == nil || isAny(err, ErrSessionLost, ErrNotFound) && !isAny(err, ErrNoKeyspace)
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
