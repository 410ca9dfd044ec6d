package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/body"
)

// getHistory returns the recent changes to a key.
func (s *Server) getHistory(ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
	o := client.HistoryOptions{Limit: q.count("limit"), Local: q.bool("local")}
	return s.respond(ctx, w, q, &client.Call{Op: client.OpHistory, Keyspace: c.keyspace, Key: c.key, History: &o})
}

// maxSettingsBody is large enough for a schema in which every byte is escaped.
const maxSettingsBody = 6*client.MaxSchema + 4<<10

// postSettings changes the settings that the body names, as in
// {"frozen":true,"max_value":1024,"schema":{…}}.
func (s *Server) postSettings(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	if err := q.finish(); err != nil {
		return err
	}
	text, err := io.ReadAll(io.LimitReader(r.Body, maxSettingsBody+1))
	switch {
	case err != nil:
		return fmt.Errorf("%w: the request body did not arrive completely, so no setting was changed", client.ErrTimeout)
	case len(text) > maxSettingsBody:
		return fmt.Errorf("%w: the keyspace settings are larger than %d bytes", client.ErrTooLarge, maxSettingsBody)
	}
	if len(text) == 0 {
		return s.respond(ctx, w, q, &client.Call{Op: client.OpSettings, Keyspace: c.keyspace})
	}
	change, err := client.ParseSettingsChange(text)
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return fmt.Errorf(`%w: the body must be an object such as {"max_bytes":10485760,"history":"24h"}: %w`, client.ErrBadRequest, body.Explain(nil, wrong))
	}
	if err != nil {
		return err
	}
	return s.respond(ctx, w, q, &client.Call{Op: client.OpSettings, Keyspace: c.keyspace, Settings: &change})
}

// respond validates the query parameters, executes c, and writes the reply's document
// as JSON.
func (s *Server) respond(ctx context.Context, w http.ResponseWriter, q *query, c *client.Call) error {
	if err := q.finish(); err != nil {
		return err
	}
	r, err := s.Call(ctx, c)
	if err != nil {
		return err
	}
	return writeJSON(w, r.Document)
}
