package strong

import (
	"context"
	"time"

	"github.com/meshkv/meshkv/client"
)

// poll executes client.CallEvents. If the leader has sent all changes of the whole keyspace,
// it confirms that in the reply, which spares an ordered replica a separate question.
func (s *Space) poll(ctx context.Context, c *client.StrongCall) (client.StrongReply, error) {
	if c.Range == nil || c.Range.Key != "\x00" || c.Range.End != "\x00" {
		return s.events(ctx, c)
	}
	start := time.Now()
	reply, err := s.events(ctx, c)
	blocked := time.Since(start)
	leadership, _ := s.r.Group().Leadership()
	if st := s.r.Status(); err == nil && leadership.Leads && !reply.Part && reply.Revision >= uint64(st.Revision) {
		reply.Known, reply.First, reply.Left = true, uint64(st.Compacted), max(c.Wait-blocked.Milliseconds(), 0)
	}
	return reply, err
}
