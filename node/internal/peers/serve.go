package peers

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
)

// MaxFrame is how many bytes a keyspace may put into one frame. A write that is larger
// gets a frame of its own.
const MaxFrame = 64 << 10

// newLinkPeriod is how long a new link passes its round-trip time to a keyspace with every
// frame. The node otherwise does so about once a second, which is too late for a new
// replica: it chooses the source of its data as soon as the first frames arrive.
const newLinkPeriod = 2 * time.Second

// A Handler connects links to the local replicas. The goroutines of all links call it
// concurrently.
type Handler interface {
	// Lookup returns the local replica with the given keyspace ID, or nil.
	Lookup(id string) *keyspace.Keyspace
	// Interest returns the keyspaces that this node announces to its peers.
	Interest() holdings.Interest
	// HandleInterest processes an announcement from p.
	HandleInterest(p *Peer, i *holdings.Interest)
	// FrameApplied is called after the keyspace with the given ID has applied a frame.
	FrameApplied(ctx context.Context, id string)
}

// Serve sends and receives frames until the link fails, the peer violates the protocol,
// or ctx is done. It closes the link and waits for its goroutines before it returns.
func (t *Table) Serve(ctx context.Context, p *Peer, h Handler) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { cancel(t.send(ctx, p, h)) })
	wg.Go(func() { cancel(t.receive(ctx, p, h)) })
	<-ctx.Done()
	p.Link.Close() // unblocks both goroutines
	wg.Wait()
	return context.Cause(ctx)
}

// send writes frames to p until ctx is done or a write fails. It serves the keyspaces
// that have data round-robin, one frame each, so that no keyspace starves. If the node
// is sending many small frames, send waits for the pacer's next time slot before each
// burst.
func (t *Table) send(ctx context.Context, p *Peer, h Handler) error {
	var buf []byte                     // reused; grows to the size of the largest frame
	dirty := make(map[string]struct{}) // keyspaces that may have more to send
	slot := time.NewTimer(0)
	defer slot.Stop()
	for {
		select {
		case <-p.wake:
		case <-ctx.Done():
			return ctx.Err()
		}
		now := time.Now()
		if delay := t.pacer.wait(now, t.Len()); delay > 0 && !p.bypassesPacer(h) {
			slot.Reset(delay)
			select {
			case <-slot.C:
				t.pacer.resumed(time.Since(now) - delay)
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		// Pick up newly dirty keyspaces in every round, or a busy keyspace would starve them.
		for p.takeDirty(dirty); len(dirty) > 0 || p.hasControlFrames(); p.takeDirty(dirty) {
			lastRound := p.finishing.Load()
			if p.Exchange != nil {
				if err := p.Exchange.Send(p.Link.WriteFrame); err != nil {
					return err
				}
			}
			if err := p.sendInterest(h); err != nil {
				return err
			}
			sent := 0 // the frames of one round share their writes
			for id := range dirty {
				if err := p.sendInterest(h); err != nil {
					return err
				}
				ks := h.Lookup(id)
				if ks == nil {
					delete(dirty, id)
					continue
				}
				frame, ok := ks.NextFrame(t.now(), p.ID, appendName(buf[:0], id), MaxFrame)
				if !ok {
					delete(dirty, id)
					continue
				}
				buf = frame
				if len(frame) > mesh.FirstMaxFrame && p.Link.Peer.Level < protocol.LargeFrames { // the peer would close the link on a frame this large
					t.drops.Add("frame_too_large")
					continue
				}
				failpoint.Hit("node.link.before-send")
				if err := p.Link.BufferFrame(frame); err != nil {
					return fmt.Errorf("write frame: %w", err)
				}
				sent += len(frame)
			}
			if sent > 0 {
				if err := p.Link.Flush(); err != nil {
					return fmt.Errorf("write frame: %w", err)
				}
				failpoint.Hit("node.link.after-send")
				t.pacer.sent(time.Now(), sent)
			}
			if lastRound {
				break
			}
		}
		if p.finishing.Load() {
			p.Link.Finish()
			<-ctx.Done() // the receiver stops once the peer has read everything and closed the link
			return ctx.Err()
		}
	}
}

// bypassesPacer reports whether the sender should proceed without waiting for the
// pacer's next time slot. It returns true in two cases:
//
//   - A keyspace with pending data is in an anti-entropy round with the peer. A round
//     waits for the reply to each batch, so pacing would delay an initial sync by one
//     slot per batch. Only a few rounds run at a time, so exempting them is cheap.
//   - Nothing is pending, so there is nothing to wait for. This happens if the sender
//     has already sent the data that it was woken for.
func (p *Peer) bypassesPacer(h Handler) bool {
	dirty := p.dirtyKeyspaces()
	return len(dirty) == 0 && !p.interestDue.Load() || slices.ContainsFunc(dirty, func(id string) bool {
		ks := h.Lookup(id)
		return ks != nil && ks.Reconciling(p.ID)
	})
}

// sendInterest sends the list of keyspaces that this node replicates, if Announce has
// scheduled that.
func (p *Peer) sendInterest(h Handler) error {
	if !p.interestDue.Swap(false) {
		return nil
	}
	if err := p.Link.WriteFrame(appendInterest(nil, h.Interest())); err != nil {
		return fmt.Errorf("send this node's keyspace announcement: %w", err)
	}
	return nil
}

// receive dispatches incoming frames. It stops reading while too many changes are
// waiting for the disk, so that the stream's flow control slows the peer down.
func (t *Table) receive(ctx context.Context, p *Peer, h Handler) error {
	var buf []byte
	start := time.Now()
	for {
		frame, err := p.Link.ReadFrame(buf)
		if err != nil {
			return fmt.Errorf("read frame: %w", err)
		}
		buf = frame[:0]
		id, payload, err := takeName(frame)
		if err != nil {
			t.drops.Add("malformed_frame")
			return err
		}
		if id == "" {
			if err := t.handleControl(p, h, payload); err != nil {
				t.drops.Add("malformed_frame")
				return err
			}
			continue
		}
		ks := h.Lookup(id)
		if ks == nil { // the replica was dropped while the frame was in flight
			t.drops.Add("keyspace_not_held")
			continue
		}
		if time.Since(start) < newLinkPeriod {
			ks.SetRTT(p.ID, p.Link.RTT())
		}
		failpoint.Hit("node.link.before-apply")
		if err := ks.Step(t.now(), p.ID, payload); err != nil {
			t.drops.Add("malformed_frame")
			return fmt.Errorf("apply the peer's frame for keyspace %s: %w", id, err)
		}
		failpoint.Hit("node.link.after-apply")
		h.FrameApplied(ctx, id)
		if err := ks.Throttle(ctx); err != nil {
			return err
		}
	}
}

// handleControl processes a control frame. An error closes the link.
func (t *Table) handleControl(p *Peer, h Handler, frame []byte) error {
	if len(frame) == 0 {
		return fmt.Errorf("%w: the peer sent an empty control frame", ErrMalformed)
	}
	switch kind, payload := frame[0], frame[1:]; {
	case kind == kindInterest:
		i, err := parseInterest(payload)
		if err != nil {
			return err
		}
		h.HandleInterest(p, &i)
	case p.Exchange != nil && kind >= firstExchangeKind && kind <= lastExchangeKind:
		return p.Exchange.Receive(kind, payload)
	default:
		t.drops.Add("unknown_control")
	}
	return nil
}
