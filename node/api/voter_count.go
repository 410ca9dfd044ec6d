package api

import (
	"context"
	"net/http"

	"github.com/meshkv/meshkv/client"
)

// putVoters sets the number of voters of a keyspace.
func (s *Server) putVoters(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	var body votersBody
	if err := s.readJSON(w, r, c, q, &body, `{"voters":3}`); err != nil {
		return err
	}
	if _, err := s.Call(ctx, &client.Call{Op: client.OpSetVoters, Keyspace: c.keyspace, Spec: &client.KeyspaceSpec{Voters: body.Voters}}); err != nil {
		return err
	}
	return writeJSON(w, voterCountJSON{c.keyspace, body.Voters})
}
