package api

import (
	"bytes"
	"context"
	"net/http"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/burst"
	"github.com/meshkv/meshkv/internal/format/display"
)

// readPast returns a handler for an operation of client.PastReader. The query parameter with
// the name when holds the time.
func readPast(op client.Operation, when string) handler {
	return func(s *Server, ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
		o := &client.PastOptions{Moment: q.moment(when)}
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

// moment parses a time in the past. It returns the zero value if the parameter is absent.
func (q *query) moment(name string) client.Moment {
	return parsed(q, name, "a duration ago such as 10m, a timestamp or Unix seconds", client.ParseMoment)
}

// Limits of a list of bursts.
const (
	maxBursts       = 20
	maxBurstChanges = 1_000_000 // changes that one request reads
	// maxBurstPages is how many pages of changes all requests group at once. A page and the
	// diff of one of its changes take a few times the size of the largest value.
	maxBurstPages = 4
)

// burstsJSON lists the newest and the largest bursts of changes.
type burstsJSON struct {
	Node    string      `json:"node"`           // the node whose history was read
	At      time.Time   `json:"at"`             // the requested time, by that node's clock
	Changes int         `json:"changes"`        // the number of changes that were read
	More    bool        `json:"more,omitempty"` // older changes were not read
	Gap     string      `json:"gap,omitempty"`  // why changes may be missing
	Bursts  []burstJSON `json:"bursts"`         // newest first
}

type burstJSON struct {
	Count   int               `json:"count"` // the number of changes
	Deletes bool              `json:"deletes,omitempty"`
	First   time.Time         `json:"first"`
	Last    time.Time         `json:"last"`
	Summary string            `json:"summary"` // what was changed and by whom
	Command string            `json:"command"` // the shell command that undoes the burst
	Samples []burstSampleJSON `json:"samples"` // the newest changes
}

type burstSampleJSON struct {
	Key  string   `json:"key"`  // with unprintable characters escaped
	Diff []string `json:"diff"` // lines for people; removed ones start with -, and added ones with +
}

// getBursts groups the changes since a time.
func (s *Server) getBursts(ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
	o := &client.PastOptions{Moment: q.moment("since")}
	req := &client.Call{Op: client.OpChangesSince, Keyspace: c.keyspace, Key: q.string("prefix"), Past: o}
	if !q.values.Has("since") {
		q.fail("parameter since is required, as in since=10m")
	}
	if err := q.finish(); err != nil {
		return err
	}
	groups := burst.NewGrouper(c.keyspace, maxBursts)
	groups.Describe = changeLines
	out := burstsJSON{More: true, Bursts: []burstJSON{}}
	add := func(c client.PastChange) {
		groups.Add(c)
		out.Changes++
	}
	var page client.Past
	for ; out.More && out.Changes < maxBurstChanges; o.Cursor = page.Next {
		var err error
		if page, err = s.burstPages.read(ctx, s, req, add); err != nil {
			return err
		}
		out.More = page.Next != ""
	}
	out.Node, out.At, out.Gap = page.Node, page.At.UTC(), page.Gap
	for _, b := range groups.Bursts(page) {
		item := burstJSON{Count: b.Count, Deletes: b.Deletes, First: b.First, Last: b.Last, Summary: b.Summary, Command: b.Command}
		for _, sample := range b.Samples {
			item.Samples = append(item.Samples, burstSampleJSON{display.Printable(sample.Key), sample.Diff})
		}
		out.Bursts = append(out.Bursts, item)
	}
	return writeJSON(w, out)
}

// pageSlots limits the pages of changes that are in memory. It has an element for each.
type pageSlots chan struct{}

// read waits for a slot, and passes the changes of the page that req selects to visit. It returns
// the page without its changes.
func (slots pageSlots) read(ctx context.Context, node client.Caller, req *client.Call, visit func(client.PastChange)) (client.Past, error) {
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
	case <-ctx.Done():
		return client.Past{}, ctx.Err()
	}
	page, err := burst.Read(ctx, node, req)
	for _, change := range page.Changes {
		visit(change)
	}
	page.Changes = nil
	return page, err
}

// changeLines returns the line diff of a change or, if there is none, its values.
func changeLines(c client.PastChange) []string {
	lines := display.PastDiff(c)
	if len(lines) > 0 {
		return lines
	}
	plain := func(v *client.PastValue) bool { return v != nil && v.Type == client.TypeRegister }
	if plain(c.Old) && plain(c.New) && bytes.Equal(c.Old.Value, c.New.Value) {
		note := "unchanged"
		if !c.New.Expires.IsZero() {
			note += "; now expires " + display.Timestamp(c.New.Expires)
		} else if !c.Old.Expires.IsZero() {
			note += "; no longer expires"
		}
		return []string{" " + display.PastValue(c.New) + " (" + note + ")"}
	}
	for i, v := range []*client.PastValue{c.Old, c.New} {
		if v == nil {
			continue
		}
		line := "-+"[i:i+1] + display.PastValue(v)
		if !v.Expires.IsZero() {
			line += " (expires " + display.Timestamp(v.Expires) + ")"
		}
		lines = append(lines, line)
	}
	return lines
}
