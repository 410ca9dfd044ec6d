package node

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/security"
)

// run starts the node's goroutines, including one that shuts the node down once stop is
// canceled. If any of the goroutines fails, the whole node stops.
func (n *Node) run(stop context.Context) {
	// Separate contexts allow an ordered shutdown: first the API, then the network
	// tasks, and last the disk writer.
	netCtx, stopNet := context.WithCancel(context.Background())
	writerCtx, stopWriter := context.WithCancel(context.Background())
	var network, writers sync.WaitGroup
	var writeErr error // read after writers.Wait
	if n.writer != nil {
		writers.Go(func() {
			if writeErr = n.writer.Run(writerCtx); writeErr != nil {
				n.end.cancel(fmt.Errorf("%w: %w", ErrDataDir, writeErr))
			}
		})
	}
	writers.Go(func() { n.history.Run(writerCtx) })
	n.startTasks(netCtx, &network)
	if n.serve.listener != nil {
		n.serve.listener.Started()
		network.Go(func() {
			if err := n.serve.clients.Serve(n.serve.listener); err != nil && stop.Err() == nil {
				n.end.cancel(fmt.Errorf("serve the API: %w", err))
			}
		})
	}
	if n.end.adminSocket != nil {
		network.Go(func() { n.serveAdminSocket(n.end.adminSocket) })
	}
	go func() {
		<-stop.Done()
		n.drain()
		stopNet()
		network.Wait()
		n.forward.Close()
		n.end.background.Wait()
		stopWriter() // the writer flushes its queue before it returns
		writers.Wait()
		n.incarnations.SaveOrigins()
		err := errors.Join(n.credentials.Close(), n.store.Close())
		if cause := context.Cause(stop); !errors.Is(cause, errStopped) {
			err = cause
			n.rescue(cause)
		} else if writeErr != nil { // the node was already stopping, so the failure is not the cause
			n.log.Warn("failed to store the latest writes while stopping; any that no peer has received are lost", "err", writeErr)
		} else if err == nil {
			n.incarnations.RecordCleanStop()
		}
		n.end.release(n.end.deadline.Load().Add(-flushMargin))
		n.end.err = err
		close(n.end.done)
	}()
}

// startTasks starts the background tasks of the node's components, and adds them to the
// WaitGroup. They run until ctx is done.
func (n *Node) startTasks(ctx context.Context, tasks *sync.WaitGroup) {
	n.replicas.Reassess() // a node without peers is synced before any task or client asks
	cancel := n.end.cancel
	extend := make(chan struct{}, 1) // n.tick signals here when n.extendClock must persist a new clock bound
	if n.writer != nil {
		tasks.Go(func() { n.extendClock(ctx, extend) })
		tasks.Go(func() { n.syncer.Run(ctx) })
	}
	tasks.Go(func() { n.upgraded.Run(ctx) })
	tasks.Go(func() {
		if err := n.mesh.Run(ctx); err != nil && ctx.Err() == nil {
			cancel(security.ExplainRevocation(err))
		}
	})
	tasks.Go(func() { n.initClusterID(ctx) })
	if n.Secured() {
		tasks.Go(func() { n.security.Run(ctx) })
	}
	tasks.Go(func() { n.replicas.ServeLinks(ctx, n.mesh.Links(), n.security.NewExchange) })
	tasks.Go(func() { n.incarnations.WatchMembers(ctx, n.replicas.Participant.NoteFailure, n.memberChanged) })
	tasks.Go(func() { n.tick(ctx, extend) })
	tasks.Go(func() { n.directory.Run(ctx) })
	reaper := peers.Reaper{Directory: n.directory, Remove: n.removeMember, Release: n.ForceLeave, Logger: n.log}
	tasks.Go(func() { reaper.Run(ctx) })
	tasks.Go(func() { reaper.RunReleases(ctx) })
	tasks.Go(func() { n.replicas.WatchRegistry(ctx) })
	tasks.Go(func() { n.topology.Run(ctx, n.mesh, n.directory, n.replicas) })
	tasks.Go(func() {
		if err := n.incarnations.RunRenewals(ctx); err != nil {
			cancel(err)
		}
	})
	tasks.Go(func() { n.sealer.Run(ctx) })
	tasks.Go(func() { n.handoff.RunInheritance(ctx) })
	tasks.Go(func() { n.serveMembers(ctx) })
	tasks.Go(func() { n.strong.Run(ctx) })
	tasks.Go(func() { n.mirrors.Run(ctx) })
	tasks.Go(func() { n.ordered.Run(ctx) })
	tasks.Go(func() { n.eraser.Run(ctx) })
	tasks.Go(func() { n.health.Run(ctx) })
	tasks.Go(func() { n.status.Run(ctx) })
	tasks.Go(func() { n.services.Run(ctx) })
}
