package forward

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
)

// maxHedges limits the additional replicas that work on one read at the same time.
const maxHedges = 2

var errAnswered = errors.New("another replica has answered")

// hedge runs a read that may legitimately take long, so that no timeout can tell a replica that
// is cut off from one that is busy. If the read is unanswered after AttemptTimeout, hedge also
// sends it to the next replica, and returns the first answer. The peers in busy are working on
// the read already.
func (f *Forwarder) hedge(ctx context.Context, keyspace string, busy []string, read func(context.Context, *peerConn) (client.Reply, error)) (reply client.Reply, err error) {
	var asked atomic.Pointer[peerConn]
	attempt := func(ctx context.Context, conn *peerConn) (err error) {
		asked.Store(conn)
		reply, err = read(ctx, conn)
		return err
	}
	if len(busy) >= min(maxHedges, len(f.Candidates(keyspace))-1) {
		err = f.try(ctx, keyspace, longRead, attempt, busy...)
		return reply, err
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var (
		otherReply client.Reply
		otherErr   error
		otherDone  = make(chan struct{})
	)
	timer := time.AfterFunc(AttemptTimeout, func() {
		defer close(otherDone)
		slow := "" // if the read is still waiting for a dial
		if conn := asked.Load(); conn != nil {
			slow = conn.peer
		}
		otherReply, otherErr = f.hedge(ctx, keyspace, append(slices.Clip(busy), slow), read)
		if answered(ctx, otherErr) {
			cancel(errAnswered)
		}
	})
	err = f.try(ctx, keyspace, longRead, attempt, busy...)
	if timer.Stop() {
		return reply, err
	}
	if answered(ctx, err) {
		cancel(errAnswered)
		<-otherDone
		return reply, err
	}
	<-otherDone
	if LacksQuorum(err) && Unreached(otherErr) {
		return reply, err
	}
	return otherReply, otherErr
}

// answered reports whether err is the result of a read, rather than the failure to get one.
func answered(ctx context.Context, err error) bool {
	return err == nil || isResult(err) && ctx.Err() == nil
}
