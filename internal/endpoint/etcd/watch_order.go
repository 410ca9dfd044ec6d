package etcd

import (
	"maps"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/protoadapt"

	"github.com/meshkv/meshkv/client"
)

// allWatches is the watch ID of responses that concern the whole stream, or no watch.
const allWatches = -1

// A watchOrder holds the watches of one stream and decides which responses to send, in
// which order. It does no I/O, reads no clock, and is not safe for concurrent use.
type watchOrder struct {
	watches   map[int64]*watchState
	nextID    int64
	responses []*pb.WatchResponse // queued responses, in sending order

	// goal and lastGoal are the keyspace's revisions at the time of the oldest and the
	// newest unanswered progress request, or 0 if there is none. A request is answered
	// once every watch has delivered all events up to that revision. 0 <= goal <=
	// lastGoal.
	goal, lastGoal uint64
}

// A watchState is the state of one watch.
type watchState struct {
	id    int64
	start uint64 // the client's start revision, or 0
	// delivered is the revision up to which all events have been sent or queued.
	delivered uint64

	prev, noPuts, noDeletes, fragment, notify bool
	quiet                                     bool // no event since the last periodic notification
}

func newWatchOrder() *watchOrder { return &watchOrder{watches: make(map[int64]*watchState)} }

// take returns and clears the queued responses.
func (o *watchOrder) take() []*pb.WatchResponse {
	out := o.responses
	o.responses = nil
	return out
}

func (o *watchOrder) respond(id int64, revision uint64) *pb.WatchResponse {
	a := &pb.WatchResponse{Header: &pb.ResponseHeader{Revision: int64(revision)}, WatchId: id}
	o.responses = append(o.responses, a)
	return a
}

// create starts a watch when the keyspace is at revision. If the requested ID is in
// use, it rejects the request and returns nil.
func (o *watchOrder) create(r *pb.WatchCreateRequest, revision uint64) *watchState {
	id := r.WatchId
	if id == 0 {
		for o.watches[o.nextID] != nil {
			o.nextID++
		}
		id = o.nextID
		o.nextID++
	}
	if id < 0 || o.watches[id] != nil {
		o.reject(revision, "mvcc: duplicate watch ID provided on the WatchStream")
		return nil
	}
	w := &watchState{id: id, delivered: revision, prev: r.PrevKv, fragment: r.Fragment, notify: r.ProgressNotify, quiet: true}
	if r.StartRevision > 0 {
		w.start = uint64(r.StartRevision)
		w.delivered = min(revision, w.start-1)
	}
	for _, f := range r.Filters {
		w.noPuts = w.noPuts || f == pb.WatchCreateRequest_NOPUT
		w.noDeletes = w.noDeletes || f == pb.WatchCreateRequest_NODELETE
	}
	o.watches[id] = w
	o.respond(id, revision).Created = true
	return w
}

// reject responds to a create request with an immediate cancellation.
func (o *watchOrder) reject(revision uint64, why string) {
	a := o.respond(allWatches, revision)
	a.Created, a.Canceled, a.CancelReason = true, true, why
}

// cancel ends a watch. The argument why is the reason, and is empty if the client
// requested the cancellation.
func (o *watchOrder) cancel(id int64, why string) {
	if w := o.watches[id]; w != nil {
		o.end(w, w.delivered).CancelReason = why
		o.progress()
	}
}

// cancelCompacted ends a watch whose events are no longer in the history. The argument
// compacted is the revision at which the history now starts.
func (o *watchOrder) cancelCompacted(id int64, compacted uint64) {
	if w := o.watches[id]; w != nil {
		a := o.end(w, 0)
		a.CompactRevision, a.CancelReason = int64(compacted), rpctypes.ErrorDesc(rpctypes.ErrGRPCCompacted)
		o.progress()
	}
}

func (o *watchOrder) end(w *watchState, revision uint64) *pb.WatchResponse {
	delete(o.watches, w.id)
	a := o.respond(w.id, revision)
	a.Canceled = true
	return a
}

// deliver queues the changes in a watch's range between w.delivered and revision.
func (o *watchOrder) deliver(w *watchState, changes []client.StrongChange, revision uint64) {
	if o.watches[w.id] != w { // the watch has ended, and its ID may have been reused
		return
	}
	var events []*mvccpb.Event
	for i := range changes {
		if ev := w.event(&changes[i]); ev != nil {
			events = append(events, ev)
		}
	}
	if w.delivered = max(w.delivered, revision); len(events) > 0 {
		w.quiet = false
		o.send(w, events)
	}
	o.progress()
}

// event converts a change to an event, or returns nil if the watch filters it out.
func (w *watchState) event(c *client.StrongChange) *mvccpb.Event {
	if c.Revision < w.start || c.Revision <= w.delivered || c.Next != nil && w.noPuts || c.Next == nil && w.noDeletes {
		return nil
	}
	ev := &mvccpb.Event{}
	if c.Next != nil {
		ev.Kv = keyValue(c.Next)
	} else {
		ev.Type, ev.Kv = mvccpb.DELETE, &mvccpb.KeyValue{Key: []byte(c.Key), ModRevision: int64(c.Revision)}
	}
	if w.prev && c.Prev != nil {
		ev.PrevKv = keyValue(c.Prev)
	}
	return ev
}

// send queues events as one response, or as fragments if the client allows that and
// they exceed maxRequest.
func (o *watchOrder) send(w *watchState, events []*mvccpb.Event) {
	first, size := 0, 0
	if w.fragment {
		for i, ev := range events {
			n := proto.Size(protoadapt.MessageV2Of(ev))
			if size += n; size > maxRequest && i > first {
				a := o.respond(w.id, w.delivered)
				a.Events, a.Fragment = events[first:i], true
				first, size = i, n
			}
		}
	}
	o.respond(w.id, w.delivered).Events = events[first:]
}

// advance records that a watch's range has no changes between w.delivered and revision.
func (o *watchOrder) advance(w *watchState, revision uint64) {
	if o.watches[w.id] == w {
		w.delivered = max(w.delivered, revision)
	}
}

// progressPending reports whether a progress request is unanswered.
func (o *watchOrder) progressPending() bool { return o.goal != 0 }

// requestProgress records a progress request that arrived when the keyspace was at
// revision.
func (o *watchOrder) requestProgress(revision uint64) {
	if o.lastGoal = max(o.lastGoal, revision); o.goal == 0 {
		o.goal = revision
	}
	o.progress()
}

// progress answers a pending progress request once every watch has delivered all events
// up to the request's revision. If some watch has a start revision later than the
// revisions of all pending requests, progress drops the requests without an answer.
// That is safe, because clients repeat progress requests.
func (o *watchOrder) progress() {
	if o.goal == 0 {
		return
	}
	delivered, start := uint64(math.MaxUint64), uint64(0)
	for _, w := range o.watches {
		delivered, start = min(delivered, w.delivered), max(start, w.start)
	}
	switch {
	case len(o.watches) == 0, start > o.lastGoal:
		o.goal, o.lastGoal = 0, 0
		return
	case delivered < max(o.goal, start):
		return
	}
	o.respond(allWatches, delivered)
	if o.goal = o.lastGoal; delivered >= o.lastGoal {
		o.goal, o.lastGoal = 0, 0
	}
}

// notify sends a progress notification to each watch that asked for them and has had no
// event since the last call.
func (o *watchOrder) notify() {
	for _, id := range slices.Sorted(maps.Keys(o.watches)) {
		w := o.watches[id]
		if w.notify && w.quiet && w.delivered >= w.start {
			o.respond(id, w.delivered)
		}
		w.quiet = true
	}
}
