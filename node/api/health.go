package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/meshkv/meshkv/client"
)

// redactHealth removes the details from h, because they may name keyspaces that the
// caller may not see.
func redactHealth(h client.Health) client.Health {
	h.Reasons, h.Problems, h.Groups = nil, nil, nil
	return h
}

// serveSafeToStop answers 200 if one more server can be taken down, and 503 with the
// reasons otherwise. Like /readyz it needs no credentials, and shows the reasons only
// to administrators.
func (s *Server) serveSafeToStop(w http.ResponseWriter, r *http.Request) {
	q := parseQuery(r)
	ctx, cancel := context.WithTimeout(r.Context(), cmp.Or(q.duration("timeout"), s.opts.Timeout))
	defer cancel()
	if err := q.finish(); err != nil {
		s.fail(w, err)
		return
	}
	h, err := queryNode[client.Health](ctx, s.service, client.OpHealth)
	if err != nil {
		s.fail(w, err)
		return
	}
	if s.guard != nil && !s.guard.principal.permissions().isAdmin() {
		h = redactHealth(h)
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	if h.SafeToStop {
		fmt.Fprintln(w, "ok")
		return
	}
	w.WriteHeader(http.StatusServiceUnavailable)
	if len(h.Reasons) == 0 {
		fmt.Fprintln(w, "not safe to stop")
	}
	for _, reason := range h.Reasons {
		fmt.Fprintln(w, "not safe to stop:", reason)
	}
}

// postLeave makes the node leave the cluster. With force=true, the node leaves even if
// a normal leave is refused. The response then includes the error of the normal leave,
// which describes what was lost.
func (s *Server) postLeave(ctx context.Context, w http.ResponseWriter, _ *http.Request, _ *call, q *query) error {
	force := q.bool("force")
	if err := q.finish(); err != nil {
		return err
	}
	answer := leftJSON{Left: true}
	_, err := s.Call(ctx, &client.Call{Op: client.OpLeave})
	if force && (errors.Is(err, client.ErrConflict) || errors.Is(err, client.ErrNoQuorum) || errors.Is(err, client.ErrUnavailable)) {
		answer.Overridden = err.Error()
		_, err = s.Call(ctx, &client.Call{Op: client.OpLeaveByForce})
	}
	if err != nil {
		return err
	}
	return writeJSON(w, answer)
}
