package api

import (
	"context"
	"fmt"
	"net/http"

	"github.com/meshkv/meshkv/client"
)

func (s *Server) putPool(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	id := q.requestID()
	var body poolBody
	if err := s.readJSON(w, r, c, q, &body, `{"first":10,"last":99}`); err != nil {
		return err
	}
	if body.First == nil || body.Last == nil || *body.First > *body.Last {
		return fmt.Errorf("%w: the body must be an inclusive range such as {\"first\":10,\"last\":99}", client.ErrBadRequest)
	}
	call := &client.StrongCall{Kind: client.CallDefinePool, Request: id, Name: c.key, First: uint64(*body.First), Last: uint64(*body.Last)}
	return s.respondStrong(ctx, w, c, q, call, always(poolJSON{*body.First, *body.Last, c.key}))
}

func (s *Server) postPool(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	id := q.requestID()
	var body allocationBody
	if err := s.readJSON(w, r, c, q, &body, `{"size":1,"align":1,"at":10,"session":"7","label":"text"}`); err != nil {
		return err
	}
	call := &client.StrongCall{
		Kind: client.CallAllocate, Request: id, Name: c.key, Size: uint64(max(body.Size, 1)), Align: uint64(max(body.Align, 1)),
		Session: client.SessionID(body.Session), Label: body.Label,
	}
	if body.At != nil {
		call.First, call.Exact = uint64(*body.At), true
	}
	if len(body.Label) > 1024 {
		return fmt.Errorf("%w: an allocation's label must be at most 1024 bytes", client.ErrBadRequest)
	}
	return s.respondStrong(ctx, w, c, q, call, func(r *client.StrongReply) any {
		return client.Allocation{First: r.First, Size: call.Size, Token: r.Token, Session: call.Session, Label: call.Label}
	})
}

// deletePool frees the block whose first number is given in the query parameter
// "first". Without that parameter, it removes the whole pool.
func (s *Server) deletePool(ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
	call := &client.StrongCall{Kind: client.CallRemovePool, Request: q.requestID(), Name: c.key}
	first, free := q.number("first")
	token, fenced := q.number("token")
	if err := q.finish(); err != nil {
		return err
	}
	if free != fenced {
		return fmt.Errorf("%w: to free a block, pass both first and token as query parameters; to remove the pool, pass neither", client.ErrBadRequest)
	}
	var answer any = removedJSON{c.key, true}
	if free {
		call.Kind, call.First, call.Token = client.CallFree, first, client.FencingToken(token)
		answer = blockFreedJSON{first, c.key}
	}
	return s.respondStrong(ctx, w, c, q, call, always(answer))
}

func (s *Server) getPool(ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
	if err := q.finish(); err != nil {
		return err
	}
	h := client.NewStrong(s, strongName{name: c.keyspace})
	defer h.Close(ctx) // cannot fail: the handle has no sessions
	all, err := h.Allocator(c.key).List(ctx)
	if err != nil {
		return err
	}
	return writeJSON(w, allocationsJSON{orEmpty(all), c.key})
}
