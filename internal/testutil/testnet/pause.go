package testnet

// Pause stops the host's process, like SIGSTOP, as far as other hosts can tell. Until Resume,
// its reads, accepts, dials, lookups of a [Service] and AwaitCPU block. What it writes to a
// stream is held back, and the packets that it sends are dropped. The kernel keeps working: it
// accepts connections and buffers data.
//
// Goroutines cannot be stopped, so the process's timers fire during the pause, and not at its end.
func (h *Host) Pause() { h.network.change(func() { h.paused = !h.killed }) }

// Resume ends a pause.
func (h *Host) Resume() {
	h.network.change(func() {
		h.paused = false
		h.wakeSockets()
	})
}

// wakeSockets wakes the host's accepts and packet reads. network.mu must be held.
func (h *Host) wakeSockets() {
	for _, l := range h.listeners {
		l.changed.Broadcast()
	}
	for _, c := range h.sockets {
		c.changed.Broadcast()
	}
}

// discardHeldWrites ends a pause without sending what was held back. network.mu must be held.
func (h *Host) discardHeldWrites() {
	for p := range h.network.pipes {
		if p.flow.from == h {
			p.segments, p.buffered = nil, 0
		}
	}
	h.paused = false
}
