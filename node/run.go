package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/setting"
)

// Run starts a node, calls f with it, and stops the node when f has returned. The context of
// f ends when ctx does, or when the node stops by itself. The node keeps working until f
// returns, so f can still write after ctx has ended, with [context.WithoutCancel]. Like
// [Start], Run does not wait for the node to be ready; call [Node.WaitReady] in f.
//
// Run differs from Start and [Node.Stop] in three ways:
//
//   - The API is off unless [Config.HTTP] is set.
//   - A node that keeps its data in memory leaves the cluster when it stops, as with
//     [Config.LeaveOnStop]. A server first moves its Raft replicas to the other servers, and
//     [Config.ShutdownTimeout] defaults to 25 s for that. If the node stops with data that
//     no other node has taken over, the error matches [ErrHandover].
//   - A node with a disk and [Config.HandOver] gets the same time. If such a node
//     fails to leave, the error matches [ErrHandover] only if that harms the remaining members.
//
// Run returns the errors of f and of the node. It is no error if f or the startup ended only
// because ctx was canceled, or because the node has left the cluster.
func Run(ctx context.Context, cfg Config, f func(ctx context.Context, n *Node) error) (err error) {
	cfg.HTTP, cfg.underRun = cmp.Or(cfg.HTTP, "off"), true
	n, err := Start(ctx, cfg)
	if err != nil {
		return unlessCanceled(ctx, err)
	}
	running, cancel := context.WithCancelCause(ctx)
	defer func() { // also if f panics, so that acknowledged writes are flushed
		cancel(nil)
		stopping, cancel := context.WithTimeout(context.WithoutCancel(ctx), n.cfg.ShutdownTimeout)
		defer cancel()
		err = errors.Join(err, setting.RemoteForGo(n.Stop(stopping)))
		if failed := n.end.handoverErr.Load(); failed != nil {
			err = errors.Join(err, setting.RemoteForGo(*failed))
		}
	}()
	go func() {
		select {
		case <-n.end.stopC:
			cancel(fmt.Errorf("%w: the node has stopped", client.ErrClosed))
		case <-running.Done():
			n.replicas.Participant.Drain()
		}
	}()
	err = f(running, n)
	if n.stopping() && errors.Is(err, client.ErrClosed) {
		return nil // Stop returns the cause, if it is an error
	}
	return unlessCanceled(running, err)
}

// unlessCanceled returns err, or nil if err only reports that ctx was canceled.
func unlessCanceled(ctx context.Context, err error) error {
	canceled := ctx.Err() == context.Canceled
	if canceled && (errors.Is(err, context.Canceled) || errors.Is(err, context.Cause(ctx))) {
		return nil
	}
	return err
}
