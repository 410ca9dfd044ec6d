package swim

import "time"

// memberlist's queue (as of version 0.7.0) reuses IDs, so a message can overwrite an unsent one
// of the same size. Most updates survive that, because other members send them too. A refutation
// has only one source, and memberlist never refutes the same suspicion twice, so its loss gets a
// healthy member declared dead.

// awaitRefutation is called when memberlist has queued a refutation. If that has not been sent
// by the next round of gossip, the Agent queues a new one.
func (a *Agent) awaitRefutation() {
	if a.refutationUnsent.Swap(true) {
		return
	}
	time.AfterFunc(a.cfg.GossipInterval*5/4, func() {
		if a.refutationUnsent.Swap(false) {
			a.cfg.Logger.Debug("repeating a refutation that was not sent")
			a.background((*instance).broadcastTags)
		}
	})
}

// noteRefutation records whether the outgoing packet b says that this node is alive.
func (a *Agent) noteRefutation(b []byte) {
	if !a.refutationUnsent.Load() {
		return
	}
	eachMessage(b, func(message []byte) {
		var update accusation
		if message[0] == aliveType && decode(message, &update) && update.Node == a.cfg.Name {
			a.refutationUnsent.Store(false)
		}
	})
}
