package api

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/body"
)

// maxElements is the default and maximum number of elements in one response.
const maxElements = 10_000

// postType returns the handler that updates a key of one data type, whose request body
// has type T. If hasLifetime is set (for sets and maps), it also accepts the parameters
// ttl and ephemeral.
func postType[T any, B interface {
	*T
	body.Changes
}](shape string, hasLifetime bool) handler {
	return func(s *Server, ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
		var l body.Lifetime
		if hasLifetime {
			l = body.Lifetime{TTL: q.duration("ttl"), Ephemeral: q.bool("ephemeral")}
		}
		o, req := q.updateOptions(), B(new(T))
		if err := s.readJSON(w, r, c, q, req, shape); err != nil {
			return err
		}
		changes, err := req.Changes(c.key, l)
		if err != nil {
			return err
		}
		return s.respondUpdate(ctx, w, c.keyspace, changes, o)
	}
}

func (q *query) updateOptions() *client.UpdateOptions {
	o := &client.UpdateOptions{Durable: q.bool("durable"), Acks: q.acks()}
	o.After, o.Token = q.after("after")
	return o
}

func (s *Server) respondUpdate(ctx context.Context, w http.ResponseWriter, keyspace string, changes []client.Change, o *client.UpdateOptions) error {
	r, err := s.Call(ctx, &client.Call{Op: client.OpUpdate, Keyspace: keyspace, Steps: changes, Update: o})
	if err != nil {
		return err
	}
	return writeJSON(w, writtenOf(r.Version, o.Token))
}

func (s *Server) postUpdate(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	o := q.updateOptions()
	var req body.Update
	if err := s.readJSON(w, r, c, q, &req, body.UpdateShape); err != nil {
		return err
	}
	changes, err := req.Changes()
	if err != nil {
		return err
	}
	return s.respondUpdate(ctx, w, c.keyspace, changes, o)
}

// viewAs returns the View of the request's key, which must have one of the given types.
func (s *Server) viewAs(ctx context.Context, c *call, after client.Token, token *client.Token, types ...client.Type) (client.View, error) {
	r, err := s.Call(ctx, &client.Call{Op: client.OpView, Keyspace: c.keyspace, Key: c.key, Get: &client.GetOptions{After: after, Token: token}})
	if err != nil {
		return client.View{}, err
	}
	v := r.Document.(client.View)
	if !slices.Contains(types, v.Type) {
		return v, client.WrongType(v.Type, types[0])
	}
	return v, nil
}

func getView(types ...client.Type) handler {
	return func(s *Server, ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
		after, token := q.after("after")
		if err := q.finish(); err != nil {
			return err
		}
		v, err := s.viewAs(ctx, c, after, token, types...)
		setTokenHeader(w, token)
		if err != nil {
			return err
		}
		return writeJSON(w, v)
	}
}

// getElements returns the handler that reads a set, map or log: one page as a JSON
// object, or all elements as JSON lines.
func getElements(of client.Type) handler {
	return func(s *Server, ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
		o := client.ElementsOptions{Type: of, After: q.position("after"), Limit: q.count("limit")}
		o.Seen, o.Token = q.after("seen")
		switch o.Type {
		case client.TypeSet:
			if e, ok := q.take("element"); ok {
				o.Under = []string{e}
			}
		case client.TypeMap:
			o.Under = q.path("path")
		}
		if err := q.finish(); err != nil {
			return err
		}
		v, err := s.viewAs(ctx, c, o.Seen, o.Token, of)
		setTokenHeader(w, o.Token)
		if err != nil {
			return err
		}
		if o.Seen = ""; o.Token != nil { // the next call may go to another node, so make it wait for what this call saw
			o.Seen = *o.Token
		}
		if accepts(r, "application/x-ndjson") {
			return s.streamElements(ctx, w, c, o)
		}
		if o.Limit == 0 || o.Limit > maxElements {
			o.Limit = maxElements
		}
		want := o.Limit
		o.Limit++ // fetch one extra to learn whether there are more
		page, err := s.Call(ctx, &client.Call{Op: client.OpElements, Keyspace: c.keyspace, Key: c.key, Elements: &o})
		setTokenHeader(w, o.Token)
		if err != nil {
			return err
		}
		elements, more := page.Elements, page.More
		if len(elements) > want {
			elements, more = elements[:want], true
		}
		return writeJSON(w, client.Collected{View: v, Elements: elements, More: more})
	}
}

// streamElements writes the elements as JSON lines. An error after the first line is
// reported as a final line.
func (s *Server) streamElements(ctx context.Context, w http.ResponseWriter, c *call, o client.ElementsOptions) error {
	return writeLines(w, s.opts.WriteTimeout, o.Token, client.NewKeyspace(s, c.keyspace).Elements(ctx, c.key, &o))
}

// position parses a parameter as a client.Position, which must not be empty.
func (q *query) position(name string) client.Position {
	return parsed(q, name, "a position as printed in an earlier listing of the key's elements", func(text string) (client.Position, error) {
		p, err := client.ParsePosition(text)
		if p == "" {
			err = errZero
		}
		return p, err
	})
}

// path parses a parameter as the path of a map field: either a JSON array of strings,
// or a single field name that does not start with "[".
func (q *query) path(name string) []string {
	v, ok := q.take(name)
	if !ok {
		return nil
	}
	path := []string{v}
	if len(v) > 0 && v[0] == '[' {
		path = nil
		if err := json.Unmarshal([]byte(v), &path); err != nil {
			q.fail(`parameter %s must be a field, or a list of fields such as ["a","b"]`, name)
			return nil
		}
	}
	if err := client.CheckFields(path); err != nil && q.err == nil {
		q.err = fmt.Errorf("parameter %s: %w", name, err)
	}
	return path
}
