package testnet

import (
	"context"
	"time"
)

// cpuSlice is how long a starved process runs between two pauses. It is enough for a few
// round trips on a LAN.
const cpuSlice = 10 * time.Millisecond

// A Starvation is a fault that leaves a host's process short of CPU time, and that counts
// its effect.
type Starvation struct {
	host  *Host
	pause time.Duration

	// Protected by the network's mutex.
	slice time.Time // start of the current or next slice
	hits  int
}

// Starve lets the host's process run only in slices of 10 ms, as under a CPU quota. The
// first pause starts now, and each lasts between half and one and a half times pause.
// Starve replaces any earlier starvation of the host.
//
// During a pause, the host's reads, accepts and AwaitCPU block, and its writes and dials
// take effect only in the next slice. The kernel keeps working: it accepts connections
// and buffers data. A timer that is not followed by AwaitCPU still fires on time, so a
// timeout can expire while the reply waits in a socket, as in a process with a long run queue.
func (h *Host) Starve(pause time.Duration) *Starvation {
	s := &Starvation{host: h, pause: pause}
	h.network.change(func() {
		s.slice = time.Now().Add(s.drawPause())
		h.starvation = s
	})
	return s
}

func (s *Starvation) drawPause() time.Duration {
	return s.pause/2 + time.Duration(s.host.network.rand.Float64()*float64(s.pause))
}

// End ends the fault. Data that was written during the current pause still leaves when
// that pause would have ended. End may be called more than once.
func (s *Starvation) End() {
	h := s.host
	h.network.change(func() {
		if h.starvation != s {
			return
		}
		h.starvation = nil
		h.wakeSockets()
	})
}

// Hits returns how often the fault has delayed a timer, or the handling of traffic.
func (s *Starvation) Hits() int {
	s.host.network.mu.Lock()
	defer s.host.network.mu.Unlock()
	return s.hits
}

// AwaitCPU blocks while the host's process is paused; see Starve and Pause. The mesh calls it after
// its control timer has fired, which makes that timer late.
func (h *Host) AwaitCPU() {
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	for h.paused {
		n.awaitChange(context.Background(), nil)
	}
	for next := h.nextRun(); !expired(next) && !h.killed; next = h.nextRun() {
		n.awaitChange(context.Background(), time.After(time.Until(next)))
	}
}

// nextRun returns the earliest time at which the host's process can do something that is
// due now, and counts a hit if that time is later. network.mu must be held.
func (h *Host) nextRun() time.Time {
	s, now := h.starvation, time.Now()
	if s == nil {
		return now
	}
	for now.Sub(s.slice) >= cpuSlice {
		s.slice = s.slice.Add(cpuSlice + s.drawPause())
	}
	if !s.slice.After(now) {
		return now
	}
	s.hits++
	return s.slice
}

// handles returns when the host's process can handle something that arrives at the given
// time. If that time is still ahead, the caller must ask again then. network.mu must be held.
func (h *Host) handles(arrives time.Time) time.Time {
	if h.starvation == nil || !expired(arrives) {
		return arrives
	}
	return h.nextRun()
}
