package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/meshkv/meshkv/client"
)

func jsonLine(w io.Writer, v any) error {
	e := json.NewEncoder(w)
	e.SetEscapeHTML(false)
	return e.Encode(v)
}

type writtenJSON struct {
	Version string `json:"version"`
	Token   string `json:"token"`
}

func (s *Server) putKey(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	o := client.PutOptions{
		TTL:          q.duration("ttl"),
		Ephemeral:    q.bool("ephemeral"),
		HideSiblings: q.bool("hide-siblings"),
		Durable:      q.bool("durable"),
		IfAbsent:     q.bool("if-absent"),
		Acks:         q.acks(),
	}
	o.After, o.Token = q.after("after")
	o.IfVersion = q.version("if-version")
	if o.IfAbsent && !o.IfVersion.IsZero() {
		q.fail("the parameters if-absent and if-version are mutually exclusive")
	}
	o.Session = q.session()
	o.Guard = q.guard()
	request := q.requestID()
	if err := q.finish(); err != nil {
		return err
	}
	if err := s.reserveBody(r, c, maxBody); err != nil {
		return err
	}
	value, err := readBody(w, r)
	if err != nil {
		return err
	}
	reply, err := s.idempotentWrite(ctx, request, &client.Call{Op: client.OpPut, Keyspace: c.keyspace, Key: c.key, Value: value, Put: &o})
	if err != nil {
		return err
	}
	return writeJSON(w, writtenOf(reply.Version, o.Token))
}

// writtenOf returns the response to a write. If the write returned no consistency
// token, because none was requested or the keyspace is strong, the response has a token
// derived from the version.
func writtenOf(v client.Version, token *client.Token) writtenJSON {
	if token == nil || *token == "" {
		return writtenJSON{v.String(), string(v.Token())}
	}
	return writtenJSON{v.String(), string(*token)}
}

// tokenHeader is the HTTP header that carries a consistency token if the response body
// has no field for it.
const tokenHeader = "Meshkv-Token"

// setTokenTrailer is like setTokenHeader, but sends the token as a trailer after the
// body.
func setTokenTrailer(w http.ResponseWriter, token *client.Token) {
	if token != nil && *token != "" {
		w.Header().Set(http.TrailerPrefix+tokenHeader, string(*token))
	}
}

// setTokenHeader adds the consistency token, if there is one, to a response. Error
// responses can have one too.
func setTokenHeader(w http.ResponseWriter, token *client.Token) {
	if token != nil && *token != "" {
		w.Header().Set(tokenHeader, string(*token))
	}
}

// readBody reads the whole request body, which is the value of a put. If it fails,
// nothing has been written.
func readBody(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	if r.ContentLength > maxBody {
		return nil, fmt.Errorf("%w: the value is %d bytes, the limit is %d bytes", client.ErrTooLarge, r.ContentLength, maxBody)
	}
	value, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	var large *http.MaxBytesError
	switch {
	case errors.As(err, &large):
		return nil, fmt.Errorf("%w: value is larger than %d bytes", client.ErrTooLarge, maxBody)
	case err != nil:
		return nil, fmt.Errorf("%w: the request body did not arrive completely, so nothing was written", client.ErrTimeout)
	}
	return value, nil
}

func (s *Server) getKey(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	o := client.GetOptions{Siblings: q.bool("siblings")}
	o.After, o.Token = q.after("after")
	o.Local, o.Linearizable = q.consistency()
	o.Revision, _ = q.number("revision")
	if err := q.finish(); err != nil {
		return err
	}
	reply, err := s.Call(ctx, &client.Call{Op: client.OpGet, Keyspace: c.keyspace, Key: c.key, Get: &o})
	setTokenHeader(w, o.Token)
	if err != nil {
		return err
	}
	e := reply.Entry
	h := w.Header()
	h.Set("Meshkv-Version", e.Version.String())
	h.Set("Meshkv-Origin", e.Origin)
	if h.Get(tokenHeader) == "" {
		h.Set(tokenHeader, string(e.Version.Token()))
	}
	e.Value = nonNil(e.Value)
	if o.Siblings || accepts(r, "application/json") {
		return writeJSON(w, e)
	}
	h.Set("X-Content-Type-Options", "nosniff")
	return writeBody(w, "application/octet-stream", e.Value)
}

// nonNil returns v, or an empty slice if v is nil. JSON encoding would omit a nil
// value.
func nonNil(v []byte) []byte {
	if v == nil {
		return []byte{}
	}
	return v
}

func (s *Server) deleteKey(ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
	o := client.DeleteOptions{Durable: q.bool("durable"), Acks: q.acks(), IfVersion: q.version("if-version")}
	o.After, o.Token = q.after("after")
	request := q.requestID()
	if err := q.finish(); err != nil {
		return err
	}
	reply, err := s.idempotentWrite(ctx, request, &client.Call{Op: client.OpDelete, Keyspace: c.keyspace, Key: c.key, Delete: &o})
	if err != nil {
		return err
	}
	return writeJSON(w, deletedJSON{reply.Deleted, writtenOf(reply.Version, o.Token)})
}

// listKeys streams a list as JSON lines. An error after the first line is reported as a
// final line.
func (s *Server) listKeys(ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
	prefix := q.string("prefix")
	o := client.ListOptions{Limit: q.count("limit"), After: q.string("after"), KeysOnly: !q.bool("values")}
	o.Seen, o.Token = q.after("seen")
	o.Conflicts = q.bool("conflicts")
	siblings := (q.bool("siblings") || o.Conflicts) && !s.IsStrong(c.keyspace) // strong keyspaces have no concurrent values
	var linearizable bool
	o.Local, linearizable = q.consistency()
	if linearizable && s.guard != nil { // check permissions first, because the error below reveals the keyspace's mode
		if err := s.guard.check(ctx, &client.Call{Op: client.OpList, Keyspace: c.keyspace, Key: prefix, List: &o}); err != nil {
			return err
		}
	}
	if linearizable && !s.IsStrong(c.keyspace) {
		q.needsStrong("consistency=linearizable")
	}
	o.Revision, _ = q.number("revision")
	if err := q.finish(); err != nil {
		return err
	}
	return writeLines(w, s.opts.WriteTimeout, o.Token, func(yield func(client.Entry, error) bool) {
		ks := client.NewKeyspace(s, c.keyspace)
		for e, err := range ks.List(ctx, prefix, &o) {
			if siblings && err == nil && e.Type == client.TypeRegister {
				e, err = withSiblings(ctx, ks, e)
			}
			if o.Conflicts && err == nil && len(e.Siblings) == 0 { // overwritten since, or listed by an older node
				continue
			}
			if o.KeysOnly || e.Type != client.TypeRegister {
				e.Value = nil
			} else {
				e.Value = nonNil(e.Value)
			}
			if !yield(e, err) {
				return
			}
		}
	})
}

// withSiblings reads a listed key again, with its concurrent values. It returns the entry
// as listed if the key has since been deleted or has changed its type.
func withSiblings(ctx context.Context, ks client.Keyspace, listed client.Entry) (client.Entry, error) {
	e, err := ks.Get(ctx, listed.Key, &client.GetOptions{Siblings: true})
	if errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrWrongType) {
		return listed, nil
	}
	return e, err
}

// getInfo describes a keyspace, including the Raft group of a strong one.
func (s *Server) getInfo(ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
	if err := q.finish(); err != nil {
		return err
	}
	req := &client.Call{Op: client.OpInfo, Keyspace: c.keyspace}
	if !s.IsStrong(c.keyspace) {
		return s.respond(ctx, w, q, req)
	}
	reply, err := s.Call(ctx, req)
	if err != nil {
		return err
	}
	group, err := s.Call(ctx, &client.Call{Op: client.OpStrongInfo, Keyspace: c.keyspace})
	if err != nil {
		return err
	}
	return writeJSON(w, strongKeyspaceOf(reply.Document.(client.KeyspaceInfo), group.Document.(client.StrongInfo)))
}

func (s *Server) getStatus(ctx context.Context, w http.ResponseWriter, _ *http.Request, _ *call, q *query) error {
	return s.respond(ctx, w, q, &client.Call{Op: client.OpStatus, Member: q.string("member")})
}

// accepts reports whether the request's Accept header names mediaType explicitly.
func accepts(r *http.Request, mediaType string) bool {
	for _, line := range r.Header.Values("Accept") {
		for item := range strings.SplitSeq(line, ",") {
			name, _, _ := strings.Cut(item, ";")
			if strings.EqualFold(strings.TrimSpace(name), mediaType) {
				return true
			}
		}
	}
	return false
}
