package history

import (
	"encoding/base64"
	"fmt"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
)

// A page ends once it has pageBytes or maxChanges. With the largest change of a strong keyspace
// on top, it still fits in a reply.
const (
	pageBytes  = 3 << 19
	maxChanges = 10_000
	itemBytes  = 96 // the size of an item in a page, apart from its key, path and values
)

// maxCursor bounds the work of decoding a cursor. It has room for the longest key.
const maxCursor = 32 << 10

// A cursor says where a page starts. It comes from a client, so it may hold anything.
type cursor struct {
	Node     string // the node that has read the earlier pages; empty for the first page
	AtMs     int64
	Position undolog.Position // the record of the first change, or the ticket of a large key's elements
	Key      string           // the first key
	Skip     int              // how many items of that key the earlier pages have had
	Done     bool             // the earlier pages have had all of that key
	Removed  bool             // the list of changes continues in the log of the removed keyspace
	Listed   bool             // an earlier page of an undo has listed that key as written
}

func (c cursor) String() string {
	b, _ := msgpack.Marshal(c) // a cursor always marshals
	return base64.RawURLEncoding.EncodeToString(b)
}

// A page is a reply under construction.
type page struct {
	client.Past
	start cursor
	next  cursor // what Next encodes
	limit int
	bytes int
}

// newPage validates c, and returns an empty page of the node with the given name and time.
func newPage(c *client.Call, node string, now time.Time) (*page, error) {
	var o client.PastOptions
	if c.Past != nil {
		o = *c.Past
	}
	p := &page{Past: client.Past{Node: node, Now: now}, limit: maxChanges}
	if o.Limit > 0 {
		p.limit = min(o.Limit, maxChanges)
	}
	switch {
	case o.Cursor != "":
		b, err := base64.RawURLEncoding.DecodeString(o.Cursor)
		if err != nil || len(b) > maxCursor || msgpack.Unmarshal(b, &p.start) != nil || p.start.Node == "" || p.start.Skip < 0 {
			return nil, fmt.Errorf("%w: invalid cursor; pass the one that the previous page returned", client.ErrBadRequest)
		}
	case o.At.IsZero():
		p.start.AtMs = now.Add(-o.Ago).UnixMilli()
	default:
		p.start.AtMs = o.At.UnixMilli()
	}
	p.At, p.start.Key = time.UnixMilli(p.start.AtMs), max(p.start.Key, c.Key)
	if c.Op == client.OpGetAt {
		return p, client.CheckKey(c.Key)
	}
	return p, nil
}

// checkPast rejects a time in the future.
func (p *page) checkPast() error {
	if p.start.Node == "" && p.At.After(p.Now) {
		return fmt.Errorf("%w: %s is in the future: the clock of node %s shows %s", client.ErrBadRequest, display.Timestamp(p.At), p.Node, display.Timestamp(p.Now))
	}
	return nil
}

// full reports whether the page has no room for the item at next, and then ends the page.
func (p *page) full(next cursor) bool {
	if p.bytes < pageBytes && len(p.Changes) < p.limit {
		return false
	}
	p.continueAt(next)
	return true
}

func (p *page) continueAt(next cursor) {
	next.Node, next.AtMs = p.Node, p.start.AtMs
	next.Removed = next.Removed || p.start.Removed
	p.next, p.Next = next, next.String()
}

func (p *page) addContent(c client.Change) {
	p.Contents = append(p.Contents, c)
	p.bytes += itemBytes + len(c.Key) + len(c.Value)
	for _, name := range c.Path {
		p.bytes += len(name)
	}
}

func (p *page) addChange(c client.PastChange) {
	p.Changes = append(p.Changes, c)
	p.bytes += 2*itemBytes + len(c.Key)
	for _, v := range []*client.PastValue{c.Old, c.New} {
		if v != nil {
			p.bytes += len(v.Value)
		}
	}
}

// errNoHistory returns the error for a time whose state is not known.
func errNoHistory(keyspace, why string) error {
	return &usererr.Error{Cause: client.ErrCompacted, Text: noHistory(keyspace) + ": " + why}
}

func noHistory(keyspace string) string {
	return "no history of keyspace " + keyspace + " for that time"
}
