package forward

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
)

// maxHedges limits the additional replicas that work on one read at the same time.
const maxHedges = 2

// hedge runs a read that may legitimately take long, so that no timeout can tell a replica that
// is cut off from one that is busy. If the read is unanswered after AttemptTimeout, hedge also
// sends it to the next replica, up to spare times, and returns the first answer.
func (f *Forwarder) hedge(ctx context.Context, keyspace string, spare int, read func(context.Context, *peerConn) (client.Reply, error)) (reply client.Reply, err error) {
	var asked atomic.Pointer[peerConn]
	attempt := func(ctx context.Context, conn *peerConn) (err error) {
		asked.Store(conn)
		reply, err = read(ctx, conn)
		return err
	}
	if spare <= 0 {
		err = f.try(ctx, keyspace, longRead, attempt)
		return reply, err
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var (
		otherReply client.Reply
		otherErr   error
		otherDone  = make(chan struct{})
	)
	timer := time.AfterFunc(AttemptTimeout, func() {
		defer close(otherDone)
		if conn := asked.Load(); conn != nil {
			f.Avoid(conn.peer)
		}
		if otherReply, otherErr = f.hedge(ctx, keyspace, spare-1, read); answered(ctx, otherErr) {
			cancel()
		}
	})
	if err = f.try(ctx, keyspace, longRead, attempt); timer.Stop() {
		return reply, err
	}
	if answered(ctx, err) {
		cancel()
		<-otherDone
		return reply, err
	}
	<-otherDone
	return otherReply, otherErr
}

// answered reports whether err is the result of a read, rather than the failure to get one.
func answered(ctx context.Context, err error) bool {
	if err == nil {
		return true
	}
	unable := Unreached(err) || errors.Is(err, client.ErrNoQuorum) || errors.Is(err, client.ErrOverloaded)
	return !unable && !errors.Is(err, client.ErrTimeout) && ctx.Err() == nil
}
