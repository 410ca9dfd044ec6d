package api

import (
	"context"
	"net/http"

	"github.com/meshkv/meshkv/client"
)

// readPast returns a handler for an operation of client.PastReader. The query parameter with
// the name when holds the time.
func readPast(op client.Operation, when string) handler {
	return func(s *Server, ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
		o := &client.PastOptions{Moment: parsed(q, when, "a duration ago such as 10m, a timestamp or Unix seconds", client.ParseMoment)}
		req := &client.Call{Op: op, Keyspace: c.keyspace, Key: c.key, Past: o}
		if op != client.OpGetAt {
			req.Key, o.Cursor = q.string("prefix"), q.string("cursor")
		}
		if op == client.OpChangesSince {
			o.Limit = q.count("limit")
		}
		if !q.values.Has(when) && o.Cursor == "" {
			q.fail("parameter %s is required, as in %s=10m", when, when)
		}
		return s.respond(ctx, w, q, req)
	}
}
