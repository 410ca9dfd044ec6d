package strong

import (
	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
)

// Replaying reports whether the Raft replica has restarted and not yet caught up with its
// earlier state. Local reads may then block while that state is rebuilt from the log.
func (s *Space) Replaying() bool { return s.r.Group().Replaying() }

// eventsAt executes client.CallEvents on the history in view, without waiting for a change.
func eventsAt(view *machine.View, c *client.StrongCall) (reply client.StrongReply, err error) {
	span, st := machine.Span{Key: c.Range.Key, End: c.Range.End}, view.Status()
	from := machine.Revision(c.Revision)
	if from < st.Compacted {
		return client.StrongReply{Revision: uint64(st.Revision), Compacted: uint64(st.Compacted)}, nil
	}
	for ; from <= st.Revision && len(reply.Changes) == 0; from = machine.Revision(reply.Revision) + 1 {
		changes, err := view.Events(from, scanStep)
		if err != nil {
			return reply, clientError(err)
		}
		if reply.Revision = uint64(st.Revision); len(changes) >= scanStep {
			reply.Revision = uint64(changes[len(changes)-1].Revision)
		}
		appendChanges(&reply, span, changes, c) // if the reply is full, it has changes
	}
	return reply, nil
}
