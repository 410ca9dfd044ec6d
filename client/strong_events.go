package client

import "slices"

// WholeEvents executes c by calling ask. For a call of kind CallEvents, it returns only
// complete transactions. One transaction can delete any number of keys, so its changes
// may not fit in one reply. If the reply ends in the middle of a transaction,
// WholeEvents makes further calls to fetch the rest.
//
// Low-level API: most applications do not need this.
func WholeEvents(c *StrongCall, ask func(*StrongCall) (StrongReply, error)) (StrongReply, error) {
	reply, err := ask(c)
	for err == nil && reply.Part && len(reply.Changes) > 0 {
		more := *c
		more.Revision, more.First, more.Wait = reply.Changes[len(reply.Changes)-1].Revision, 0, 0
		for i := len(reply.Changes) - 1; i >= 0 && reply.Changes[i].Revision == more.Revision; i-- {
			more.First++
		}
		if more.Revision == c.Revision {
			more.First += c.First
		}
		next, err := ask(&more)
		if err != nil || next.Compacted != 0 {
			return next, err
		}
		reply.Changes = append(reply.Changes, next.Changes...)
		reply.Revision = next.Revision
		reply.Part = next.Part && reply.Changes[len(reply.Changes)-1].Revision == more.Revision
		if reply.Part {
			continue
		}
		// The changes may still end with part of a transaction. Drop that part; the
		// caller's next call fetches it again. Usually it is the start of a later
		// transaction. If the last reply came from a lagging replica, it can also be
		// the transaction that this loop tried to complete.
		if n := slices.IndexFunc(reply.Changes, func(c StrongChange) bool { return c.Revision > reply.Revision }); n >= 0 {
			reply.Changes = reply.Changes[:n]
		}
	}
	return reply, err
}
