package host

import (
	"context"
	"time"
)

// The values of Host.leave. A server can be marked as draining by an operator, or by
// itself in order to leave the cluster. These values track the second case.
const (
	leaveNone    = iota // this server has not drained itself
	leaveStarted        // it has drained itself, or is doing so
	leaveAborted        // it stays in the cluster after all, and must remove its draining mark
)

// abortedLeaveDelay is how long a server stays drained after an aborted leave. A
// refused leave may be followed immediately by a forced leave, and the server must not
// be assigned replicas in between.
const abortedLeaveDelay = 2 * time.Second

// SetLeaving records whether this server is draining itself in order to leave the
// cluster. If such a server is later restarted with the same disk, it undoes the drain.
// Otherwise it would run as a server but never be assigned a replica.
func (h *Host) SetLeaving(leaving bool) error {
	if leaving {
		h.leave.Store(leaveStarted)
	} else {
		h.leave.Store(leaveNone)
	}
	if h.identity.get().Leaving == leaving {
		return nil
	}
	return h.identity.update(func(f *identityFile) { f.Leaving = leaving })
}

// AbortLeave undoes the drain that SetLeaving has recorded, if there is one. It returns at
// once, and retries in the background until the placement table is reachable.
func (h *Host) AbortLeave() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed || !h.leave.CompareAndSwap(leaveStarted, leaveAborted) {
		return
	}
	h.work.Go(func() {
		for h.sleep(h.ctx, abortedLeaveDelay) == nil {
			ctx, cancel := context.WithTimeout(h.ctx, stepTimeout)
			err := h.undoLeave(ctx)
			cancel()
			if err == nil {
				return
			}
		}
	})
}

// ResumeLeave cancels an AbortLeave that has not taken effect yet.
func (h *Host) ResumeLeave() { h.leave.CompareAndSwap(leaveAborted, leaveStarted) }

// undoLeave removes the draining mark of an aborted leave, if there is one.
func (h *Host) undoLeave(ctx context.Context) error {
	if h.leave.Load() != leaveAborted {
		return nil
	}
	if err := h.TakeBack(ctx, h.cfg.Name); err != nil {
		return err
	}
	if !h.leave.CompareAndSwap(leaveAborted, leaveNone) {
		return nil // another leave has started meanwhile
	}
	h.log.Info("this server did not finish leaving; it stays in the cluster and accepts replicas again")
	return h.SetLeaving(false)
}
