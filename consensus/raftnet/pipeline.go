package raftnet

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// minWindow limits the unanswered requests to a nearby follower. Raft batches all
	// entries that arrive while it waits, so a higher limit would only make the batches
	// smaller.
	minWindow = 2
	// The window grows by one request for each windowStep of round-trip time, up to
	// maxWindow. All requests must fit in the follower's queue (appendQueueSize).
	windowStep = 10 * time.Millisecond
	maxWindow  = 24
	// maxUnread limits the responses that Raft has not yet consumed. Exceeding it fails
	// the pipeline.
	maxUnread = 64
)

// A Pipeline is the raft.AppendPipeline returned by Member.AppendEntriesPipeline.
//
// A Pipeline fails at the first unsuccessful response. From then on it rejects new
// requests, and discards the responses to requests in flight. This works around Raft
// 1.8.0, which stops consuming responses at that point, but would send another request
// and wait forever for a free slot.
type Pipeline struct {
	m        *Member
	to       raft.Server
	name     string
	inFlight atomic.Int32  // unanswered requests
	answered chan struct{} // capacity 1; signaled when inFlight decreases
	answers  chan raft.AppendFuture
	failed   atomic.Bool
	closed   chan struct{}
	closing  sync.Once

	// These fields belong to the goroutine that calls AppendEntries.
	window    int32 // limit for inFlight
	lastBytes int   // size of the last request
}

// An appendFuture is the result of a pipelined request. It is complete, and safe to
// read, once it has been sent on Pipeline.answers.
type appendFuture struct {
	start time.Time
	req   *raft.AppendEntriesRequest
	resp  *raft.AppendEntriesResponse
	err   error
}

func (f *appendFuture) Error() error                          { return f.err }
func (f *appendFuture) Start() time.Time                      { return f.start }
func (f *appendFuture) Request() *raft.AppendEntriesRequest   { return f.req }
func (f *appendFuture) Response() *raft.AppendEntriesResponse { return f.resp }

// AppendEntriesPipeline implements raft.Transport.
func (m *Member) AppendEntriesPipeline(id raft.ServerID, to raft.ServerAddress) (raft.AppendPipeline, error) {
	return &Pipeline{
		m: m, to: raft.Server{ID: id, Address: to}, name: m.nameAt(string(to)),
		window: minWindow, answered: make(chan struct{}, 1), answers: make(chan raft.AppendFuture, maxUnread), closed: make(chan struct{}),
	}, nil
}

// SetRoundTrip sizes the pipeline's window for a follower that is rtt away, so that new
// entries need not wait for the responses to earlier ones. Only the goroutine that calls
// AppendEntries may call it.
func (p *Pipeline) SetRoundTrip(rtt time.Duration) {
	p.window = int32(min(minWindow+rtt/windowStep, maxWindow))
}

// Consumer implements raft.AppendPipeline.
func (p *Pipeline) Consumer() <-chan raft.AppendFuture { return p.answers }

// Close implements raft.AppendPipeline. It queues an unsuccessful response, which stops Raft's consumer.
//
// Raft's sending goroutine normally stops the consumer itself. If its log fails, that goroutine exits through
// runtime.Goexit and runs only its deferred Close, and Raft's shutdown would wait for the consumer forever.
func (p *Pipeline) Close() error {
	p.closing.Do(func() {
		p.failed.Store(true)
		close(p.closed)
		last := &appendFuture{start: time.Now(), req: new(raft.AppendEntriesRequest), resp: new(raft.AppendEntriesResponse), err: raft.ErrPipelineShutdown}
		for { // ends because a failed pipeline queues no further responses
			select {
			case p.answers <- last:
				return
			case <-p.answers: // makes room
			}
		}
	})
	return nil
}

// ReportHeartbeat reports a successful heartbeat to Raft as if it were the response to an empty
// pipelined append, so that Raft records contact with the follower. It does not block.
//
// It returns false if the pipeline has failed or is closed, or if Raft has unread
// responses. The latter keeps the queue free for the responses to real appends.
func (p *Pipeline) ReportHeartbeat(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) bool {
	if p.failed.Load() || len(p.answers) > 0 {
		return false
	}
	select {
	case <-p.closed:
		return false
	case p.answers <- &appendFuture{start: time.Now(), req: req, resp: resp}:
		return true
	default:
		return false
	}
}

// AppendEntries implements raft.AppendPipeline. While the window is full, it waits for
// a response, at most as long as an RPC would. The returned future does not block; Raft
// only reads it after receiving it from Consumer.
func (p *Pipeline) AppendEntries(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if err := p.acquireSlot(); err != nil {
		return nil, err
	}
	last, rest := splitAppend(req)
	for ; rest != nil; last, rest = splitAppend(rest) {
		// Send all chunks but the last synchronously. Their responses go to a scratch
		// value, because Raft must not take them for the response to the whole request.
		var first raft.AppendEntriesResponse
		if err := p.m.AppendEntries(p.to.ID, p.to.Address, last, &first); err != nil || !first.Success || first.Term > req.Term {
			p.failed.Store(true)
			return nil, raft.ErrPipelineShutdown // Raft retries without a pipeline and then sees the cause
		}
	}
	f := &appendFuture{start: time.Now(), req: req, resp: resp}
	buf := encodeBuffers.Get().(*[]byte)
	defer encodeBuffers.Put(buf)
	*buf = encode((*buf)[:0], last, (*coder).append)
	p.lastBytes = len(*buf)
	failpoint.Hit("raftnet.append.before-send")
	err := p.m.net.client.Start(string(p.to.Address), p.name, kindAppend, *buf, func(answer []byte, err error) { p.handleResponse(f, answer, err) })
	if err != nil {
		p.failed.Store(true)
		return nil, fmt.Errorf("send Raft log entries to replica %s: %w", p.to.ID, err)
	}
	return f, nil
}

// encodeBuffers lets busy pipelines reuse their encoding buffers, which idle pipelines
// would otherwise retain.
var encodeBuffers = sync.Pool{New: func() any { return new([]byte) }}

// acquireSlot waits until the window has room for another request.
func (p *Pipeline) acquireSlot() error {
	if p.inFlight.Load() >= p.window {
		if err := p.awaitWindow(); err != nil {
			return err
		}
	}
	if p.failed.Load() {
		return raft.ErrPipelineShutdown
	}
	p.inFlight.Add(1)
	return nil
}

// awaitWindow waits until the window is no longer full, or the pipeline has failed.
func (p *Pipeline) awaitWindow() error {
	timeout := timeoutFor(p.lastBytes)
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for p.inFlight.Load() >= p.window && !p.failed.Load() {
		select {
		case <-p.answered:
		case <-timer.C:
			p.failed.Store(true)
			return fmt.Errorf("send Raft log entries to replica %s: no answer after %v", p.to.ID, timeout)
		case <-p.closed:
			return raft.ErrPipelineShutdown
		case <-p.m.ctx.Done():
			return raft.ErrPipelineShutdown
		}
	}
	return nil
}

// handleResponse completes f and queues it for Raft. While the connection lasts, it is
// called in the order of the requests.
func (p *Pipeline) handleResponse(f *appendFuture, answer []byte, err error) {
	p.inFlight.Add(-1)
	wait.Notify(p.answered)
	if p.failed.Load() {
		return // Raft no longer consumes responses
	}
	if err == nil {
		err = decode(answer, f.resp, (*coder).appendAnswer)
	}
	if f.err = err; err != nil {
		*f.resp = raft.AppendEntriesResponse{} // Raft checks only the response, not the error
	}
	if err != nil || !f.resp.Success || f.resp.Term > f.req.Term {
		p.failed.Store(true)
	}
	select {
	// Queue the response before calling the observer, because Raft may commit on this
	// response.
	case p.answers <- f:
	default: // queue full: drop the response, and Raft starts over
		p.failed.Store(true)
		return
	}
	if o := p.m.observer.Load(); o != nil {
		o.Answered(p.to, f.req, f.resp, err)
	}
}
