package commands

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
)

// reachTimeout keeps 'keyspace info' quick for a keyspace that has no quorum.
const reachTimeout = 3 * time.Second

// An undoReach says how far back the changes of a keyspace can be undone. A nil *undoReach stands
// for a keyspace or a node that has no history.
type undoReach struct {
	Node  string           `json:"node,omitempty"`
	Since time.Time        `json:"since,omitzero"` // zero if the history is as old as the keyspace
	Gaps  []client.PastGap `json:"gaps,omitempty"`
	Error string           `json:"error,omitempty"`

	start string // why the history starts at Since
	age   time.Duration
}

// readReach asks for all changes of a keyspace, and learns its reach from what is missing.
func readReach(ctx context.Context, c client.Caller, keyspace string) *undoReach {
	if strings.HasPrefix(keyspace, "_") {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	everything := &client.PastOptions{Moment: client.Moment{At: time.Unix(1, 0)}, Limit: 1}
	p, err := reply.Document[client.Past](c.Call(ctx, &client.Call{Op: client.OpChangesSince, Keyspace: keyspace, Past: everything}))
	if errors.Is(err, client.ErrBadRequest) || errors.Is(err, client.ErrDenied) || err == nil && p.Node == "" {
		return nil
	} else if err != nil {
		return &undoReach{Error: display.OneLine(err.Error())}
	}
	r := &undoReach{Node: p.Node, Since: p.From.UTC(), Gaps: p.Gaps, age: p.Now.Sub(p.From)}
	if len(r.Gaps) > 0 && r.Gaps[0].From.IsZero() {
		r.start, r.Gaps = ", when "+r.Gaps[0].Reason, r.Gaps[1:]
	}
	return r
}

func (r *undoReach) addRows(t *display.Table) {
	switch {
	case r == nil:
		return
	case r.Error != "":
		t.Row("undo", "not available: "+display.Printable(r.Error))
	case r.Since.IsZero():
		t.Row("undo", "back to the creation of the keyspace")
	default:
		t.Row("undo", fmt.Sprintf("%s back, to %s%s", r.age.Truncate(time.Second), display.Timestamp(r.Since), display.Printable(r.start)))
	}
	for _, g := range r.Gaps {
		t.Row("undo gap", fmt.Sprintf("%s to %s: %s", display.Timestamp(g.From), display.Timestamp(g.To), display.Printable(g.Reason)))
	}
}

// withReach adds the field "undo" to the JSON object that describes a keyspace.
type withReach struct {
	info  json.Marshaler
	reach *undoReach
}

func (w withReach) MarshalJSON() ([]byte, error) {
	object, err := w.info.MarshalJSON()
	if err != nil || w.reach == nil {
		return object, err
	}
	reach, err := json.Marshal(w.reach)
	return fmt.Appendf(nil, `%s,"undo":%s}`, strings.TrimSuffix(strings.TrimSpace(string(object)), "}"), reach), err
}
