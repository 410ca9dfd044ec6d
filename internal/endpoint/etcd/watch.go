package etcd

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/fairshare"
	"github.com/meshkv/meshkv/internal/endpoint/strongkv"
)

const (
	// maxWatches limits the watches of all streams together, with the reserve of package fairshare.
	maxWatches = 16384
	// notifyEvery is the interval of periodic progress notifications, as in etcd.
	notifyEvery = 10 * time.Minute
)

type watchService struct {
	*Server
	watches fairshare.Budget // open watches on all streams
	leader  leaderCheck
}

func newWatchService(s *Server) *watchService {
	return &watchService{Server: s, leader: leaderCheck{turn: make(chan struct{}, 1)}}
}

// A watchStream serves the watches of one gRPC stream. Each watch has a follower that
// polls the keyspace, in at most one goroutine at a time, and hands the events to the
// stream's goroutine. A client that stops reading therefore also stops the polling.
//
// Only the stream's goroutine sends responses, and only it uses the fields below steps.
type watchStream struct {
	s     *watchService
	st    *store
	share fairshare.Share // of maxWatches
	ctx   context.Context // canceled when the stream ends; stops all of its goroutines
	end   context.CancelCauseFunc
	work  sync.WaitGroup
	steps chan func()

	order     *watchOrder
	followers map[int64]*follower

	checking bool // a progress check is running
	// These flags record what has happened since the last progress check began. asked
	// means that a progress request has arrived, and moved means that a watch has
	// advanced.
	asked, moved bool
}

// Watch implements etcdserverpb.WatchServer.
func (s *watchService) Watch(stream grpc.BidiStreamingServer[pb.WatchRequest, pb.WatchResponse]) error {
	ctx, end := context.WithCancelCause(stream.Context())
	w := &watchStream{
		s: s, st: s.store(ctx), ctx: ctx, end: end, steps: make(chan func()), order: newWatchOrder(), followers: make(map[int64]*follower),
		share: s.watches.Share(fmt.Sprint(s.connInfoOf(ctx).Remote), maxWatches),
	}
	defer w.close()
	go w.receive(stream) // not waited for: gRPC unblocks Recv only after this function returns
	notify := time.NewTicker(notifyEvery)
	defer notify.Stop()
	var leader <-chan time.Time
	if requiresLeader(ctx) {
		ticker := time.NewTicker(leaderCheckInterval)
		defer ticker.Stop()
		leader = ticker.C
	}
	for {
		select {
		case step := <-w.steps:
			step()
		case <-notify.C:
			w.order.notify()
		case <-leader:
			w.checkLeader()
		case <-s.lifetime.Done():
			return errStopped
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		for _, a := range w.order.take() {
			revision := a.Header.Revision // keep the watch's own revision, which may be lower than that of other responses
			a.Header = s.header(uint64(revision))
			a.Header.Revision = revision
			if err := stream.Send(a); err != nil {
				return err
			}
		}
	}
}

func (w *watchStream) close() {
	w.end(nil)
	w.work.Wait()
	w.share.Add(-int64(len(w.followers)))
}

// do runs step on the stream's goroutine, unless the stream ends first.
func (w *watchStream) do(step func()) {
	select {
	case w.steps <- step:
	case <-w.ctx.Done():
	}
}

// receive handles requests sequentially, so that watches are created in request order.
func (w *watchStream) receive(stream pb.Watch_WatchServer) {
	for {
		r, err := stream.Recv()
		switch {
		case err == io.EOF: // the client closed its sending side, but still receives events
			return
		case err != nil:
			w.end(err)
			return
		}
		switch r := r.RequestUnion.(type) {
		case *pb.WatchRequest_CreateRequest:
			w.create(r.CreateRequest)
		case *pb.WatchRequest_CancelRequest:
			w.do(func() { w.stop(w.followers[r.CancelRequest.WatchId], func(id int64) { w.order.cancel(id, "") }) })
		case *pb.WatchRequest_ProgressRequest:
			w.do(w.requestProgress)
		}
	}
}

// create starts a watch at the revision of the local replica, so it needs no quorum.
func (w *watchStream) create(r *pb.WatchCreateRequest) {
	f := &follower{span: client.TxnGet{Key: string(r.Key), End: string(r.RangeEnd)}}
	if f.span.Key == "" {
		f.span.Key = "\x00"
	}
	revision, err := w.revision(w.ctx, f, true)
	switch {
	case err != nil && isFinal(err):
		w.do(func() { w.order.reject(revision, rpctypes.ErrorDesc(grpcError(err))) })
	case err != nil:
		w.end(grpcError(err))
	case r.StartRevision < 0:
		w.do(func() { w.order.reject(revision, rpctypes.ErrCompacted.Error()) })
	case f.span.End != "" && f.span.End != "\x00" && f.span.End <= f.span.Key:
		w.do(func() { w.order.reject(revision, "mvcc: watcher range is empty") })
	default:
		w.do(func() { w.begin(r, f, revision) })
	}
}

func (w *watchStream) begin(r *pb.WatchCreateRequest, f *follower, revision uint64) {
	if !w.share.Acquire(1) {
		w.order.reject(revision, rpctypes.ErrorDesc(rpctypes.ErrGRPCRequestTooManyRequests))
		return
	}
	watch := w.order.create(r, revision)
	if watch == nil {
		w.share.Add(-1)
		return
	}
	ctx, stop := context.WithCancel(w.ctx)
	f.watch, f.stop = watch, stop
	w.followers[watch.id] = f
	feed := w.st.feed(f.span, watch.delivered+1)
	w.work.Go(func() { w.follow(ctx, f, feed, strongkv.MaxWait) })
}

// stop ends the watch of the follower f if it is still open, and then calls last to
// queue the watch's final response. f may be nil.
func (w *watchStream) stop(f *follower, last func(id int64)) {
	if f != nil && w.followers[f.watch.id] == f {
		f.stop()
		delete(w.followers, f.watch.id)
		w.share.Add(-1)
		last(f.watch.id)
	}
}
