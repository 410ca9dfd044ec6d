package strong

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/model/scriptcache"
)

// scriptCall executes client.CallReserve, client.CallScript and client.CallFlushScripts.
func (s *Space) scriptCall(ctx context.Context, c *client.StrongCall, q machine.Request) (reply client.StrongReply, err error) {
	if err := cmp.Or(CheckProtocol(c, s.level), c.Check()); err != nil {
		return reply, err
	}
	switch {
	case c.Kind == client.CallReserve && (c.Program == nil || q.Client == ""):
		return reply, fmt.Errorf("%w: a reservation needs a program and a request ID", client.ErrBadRequest)
	case c.Kind == client.CallReserve:
		err = s.r.Reserve(ctx, &machine.Run{Program: c.Program}, q, time.Duration(min(max(c.TTL, 0), machine.MaxTTL))*time.Millisecond)
	case c.Kind == client.CallFlushScripts:
		err = s.r.FlushScripts(ctx)
	case c.Name != "":
		source, found, findErr := s.r.FindScript(ctx, c.Name)
		if err = findErr; found {
			reply.Keys = []string{source}
		}
	case len(c.Value) > scriptcache.MaxSource:
		return reply, fmt.Errorf("%w: a script must be at most %d bytes, got %d", client.ErrTooLarge, scriptcache.MaxSource, len(c.Value))
	default:
		err = s.r.AddScript(ctx, c.Value)
	}
	return reply, clientError(err)
}
