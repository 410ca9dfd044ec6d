package client

import (
	"fmt"
	"slices"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/meshkv/meshkv/client/wire"
	"github.com/meshkv/meshkv/internal/model/op"
)

// AppendReply appends r, the reply to c, to b as one frame. If the reply does not fit,
// it returns b unchanged and ErrTooLarge. If c is a write, that error also matches
// ErrUnknownOutcome.
func (r *Reply) AppendReply(b []byte, id uint64, c *Call) ([]byte, error) {
	framed, at := wire.OpenFrame(b)
	framed, err := r.appendReply(framed, id, c)
	if err == nil && len(framed)-at > wire.MaxReply-1024 {
		err = fmt.Errorf("%w: the result does not fit in one reply of the native protocol: request less at a time, or use the HTTP API", ErrTooLarge)
	}
	if err == nil {
		return wire.SealFrame(framed, at), nil
	}
	if c.Changes() {
		err = fmt.Errorf("%w: the write was applied, but its result could not be sent: %w", ErrUnknownOutcome, err)
	}
	return b, err
}

func (r *Reply) appendReply(b []byte, id uint64, c *Call) ([]byte, error) {
	if c.Member != "" {
		call := *c
		call.Member = ""
		inner, err := r.appendReply(nil, 0, &call)
		b = wire.AppendReplyHead(b, id, wire.Document, 1)
		return wire.AppendNil(wire.AppendBin(b, inner)), err
	}
	token := string(c.Token())
	switch operations[c.Op].Reply.Kind {
	case op.ReplyWritten:
		w := coder{b: wire.AppendReplyHead(b, id, wire.Written, 3)}
		w.version(&r.Version)
		w.bool(&r.Deleted)
		return wire.AppendToken(w.b, token), nil
	case op.ReplyEntry:
		w := coder{b: wire.AppendReplyHead(b, id, wire.Found, 1)}
		w.entry(&r.Entry)
		return wire.AppendToken(w.b, token), nil
	case op.ReplyPage:
		o := copyOf(c.List)
		w := coder{b: wire.AppendReplyHead(b, id, wire.Page, 3), keysOnly: o.KeysOnly}
		w.bool(&r.More)
		each(&w, &r.Entries, (*coder).entry)
		return wire.AppendUint(wire.AppendToken(w.b, token), *copyOf(o.At)), nil
	}
	body, err := r.document(c)
	if err != nil {
		return b, err
	}
	if body == nil {
		return wire.AppendNil(wire.AppendReplyHead(b, id, wire.Done, 0)), nil
	}
	b = wire.AppendReplyHead(b, id, wire.Document, 1)
	return wire.AppendToken(wire.AppendBin(b, body), token), nil
}

// document returns the encoded body of a wire.Document reply, or nil if the reply has
// no body.
func (r *Reply) document(c *Call) ([]byte, error) {
	if operations[c.Op].Reply.Kind == op.ReplyElements {
		var w coder
		w.elements(r)
		return w.b, nil
	}
	switch v := r.Document.(type) {
	case nil:
		return nil, nil
	case []byte:
		if v == nil {
			v = []byte{} // non-nil, because nil would mean that the reply has no body
		}
		return v, nil
	case View:
		var w coder
		w.view(&v)
		return w.b, nil
	case ServiceResult:
		return v.Encodings.Get("native", func() ([]byte, error) { return msgpack.Marshal(v) })
	case StrongReply:
		return v.AppendBinary(nil)
	}
	return msgpack.Marshal(r.Document)
}

// A rawReply is a reply that is only partly decoded. Its Document field still holds the
// encoded body, and its token and revision fields have not been copied to the call's
// options yet.
type rawReply struct {
	Reply
	token    Token
	revision uint64
	err      error
}

// read decodes the reply to a call, as opposed to a watch event or a control frame. It
// copies all data out of the payload.
func (a *rawReply) read(d *coder, t wire.ReplyType) error {
	*a = rawReply{}
	d.copies = true
	switch t {
	case wire.Error:
		f := d.Failure(d.left)
		a.token, a.err = Token(f.Token), remoteError(&f)
		return d.End()
	case wire.Written:
		d.need(3)
		d.version(&a.Version)
		d.bool(&a.Deleted)
	case wire.Found:
		d.need(1)
		d.entry(&a.Entry)
	case wire.Page:
		d.need(2)
		d.bool(&a.More)
		each(d, &a.Entries, (*coder).entry)
	case wire.Document:
		d.need(1)
		a.Document = append([]byte{}, d.Bin()...)
	}
	if d.has(1) {
		text(d, &a.token)
	}
	if t == wire.Page && d.has(1) {
		number(d, &a.revision)
	}
	d.close(0)
	return d.End()
}

// toReply finishes decoding a as the reply to c, and sets the output options of c.
func (a *rawReply) toReply(c *Call) (Reply, error) {
	if c.Member != "" && a.err == nil {
		call, body := *c, a.body()
		call.Member = ""
		d := newDecoder(body)
		var t wire.ReplyType
		_, t, d.left = d.ReplyHead()
		if err := a.read(&d, t); err != nil {
			return Reply{}, fmt.Errorf("decode the relayed reply from member %s: %w", c.Member, err)
		}
		return a.toReply(&call)
	}
	if _, out := c.tokens(); out != nil && *out != nil && a.token != "" {
		**out = a.token
	}
	if a.err != nil {
		return Reply{}, a.err
	}
	if c.List != nil && c.List.At != nil && a.revision != 0 {
		*c.List.At = a.revision
	}
	if err := a.decodeBody(c); err != nil {
		err = fmt.Errorf("malformed reply from the node: %w", err)
		if c.Changes() {
			err = fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
		}
		return Reply{}, err
	}
	return a.Reply, nil
}

func (a *rawReply) body() []byte {
	body, _ := a.Document.([]byte)
	return body
}

// decodeBody decodes the body in a.Document as the result type of c's operation.
func (a *rawReply) decodeBody(c *Call) (err error) {
	switch reply := operations[c.Op].Reply; reply.Kind {
	case op.ReplyView:
		d, v := newDecoder(a.body()), View{Key: c.Key}
		d.view(&v)
		a.Document, err = v, d.End()
	case op.ReplyElements:
		d := newDecoder(a.body())
		a.Document = nil
		d.elements(&a.Reply)
		err = d.End()
	case op.ReplyStrong:
		var v StrongReply
		err = v.UnmarshalBinary(a.body())
		a.Document = v
	case op.ReplyDocument:
		a.Document, err = reply.Decode(a.body())
	}
	return err
}

// entry encodes or decodes an Entry. It encodes the value as nil if keysOnly is set or
// the key is not a register.
func (c *coder) entry(e *Entry) {
	extra := 0
	if e.Type != TypeRegister {
		extra = 1
	}
	outer := c.open(9, extra)
	if text(c, &e.Key); !c.decode && (c.keysOnly || extra > 0) {
		c.b = wire.AppendNil(c.b)
	} else {
		c.data(&e.Value)
	}
	c.version(&e.Version)
	text(c, &e.Origin)
	c.time(&e.Modified)
	c.time(&e.Expires)
	c.bool(&e.Ephemeral)
	for i := range c.length(len(e.Siblings)) { // a plain loop, because the helper function each would make e escape to the heap
		if c.decode {
			if c.Err() != nil {
				break
			}
			e.Siblings = append(e.Siblings, Sibling{})
		}
		c.sibling(&e.Siblings[i])
	}
	if c.has(1) {
		text(c, &e.Type)
	}
	c.close(outer)
}

func (c *coder) sibling(s *Sibling) {
	outer := c.open(5, 0)
	c.data(&s.Value)
	c.version(&s.Version)
	text(c, &s.Origin)
	c.time(&s.Modified)
	c.close(outer)
}

// view encodes or decodes a View, except for its Key.
func (c *coder) view(v *View) {
	extra := 0
	if !v.Expires.IsZero() {
		extra = 1
	}
	outer := c.open(9, extra)
	text(c, &v.Type)
	c.version(&v.Version)
	c.time(&v.Modified)
	c.count(&v.Len)
	signed(c, &v.Number)
	c.bool(&v.Enabled)
	signed(c, &v.Bound)
	signed(c, &v.Rights)
	if c.has(1) { // older versions omit Expires
		c.time(&v.Expires)
	}
	c.close(outer)
}

// elements encodes or decodes a page of elements. Decoded values alias the input.
func (c *coder) elements(r *Reply) {
	outer := c.open(2, 0)
	c.bool(&r.More)
	each(c, &r.Elements, (*coder).element)
	c.close(outer)
}

func (c *coder) element(e *Element) {
	outer := c.open(9, 0)
	c.path(&e.Path)
	c.value(&e.Value)
	text(c, &e.Position)
	c.version(&e.Version)
	text(c, &e.Origin)
	c.time(&e.Modified)
	c.time(&e.Expires)
	c.bool(&e.Ephemeral)
	c.close(outer)
}

// eventTypes maps wire numbers to event types. New types must be appended.
var eventTypes = [...]EventType{1: EventPut, EventDelete, EventSynced, EventResync, EventHeartbeat}

// AppendReply appends the event to b as one reply frame for the watch with the given
// request ID.
func (e *Event) AppendReply(b []byte, id uint64) []byte {
	b, at := wire.OpenFrame(b)
	w := coder{b: wire.AppendArray(wire.AppendReplyHead(b, id, wire.Happened, 1), 1)}
	w.event(e)
	return wire.SealFrame(wire.AppendNil(w.b), at)
}

// readEvents reads the events of a reply, and copies their values.
func readEvents(d *coder) (events []Event, err error) {
	d.copies = true
	d.need(1)
	each(d, &events, (*coder).event)
	d.close(0)
	return events, d.End()
}

func (c *coder) event(e *Event) {
	outer := c.open(5, 2)
	kind := uint8(max(slices.Index(eventTypes[:], e.Type), 0))
	if number(c, &kind); c.decode {
		e.Type = EventHeartbeat // treat unknown event types as heartbeats
		if kind > 0 && int(kind) < len(eventTypes) {
			e.Type = eventTypes[kind]
		}
	}
	c.keysOnly = e.Type == EventDelete && e.Entry.Value == nil
	if !c.isNil(e.Type != EventPut && e.Type != EventDelete) {
		c.entry(&e.Entry)
	}
	c.keysOnly = false
	if !c.isNil(e.Prev == nil) {
		c.entry(orNew(c, &e.Prev))
	}
	text(c, &e.Reason)
	text(c, &e.Cursor)
	if c.has(1) { // older nodes omit More and Mine
		c.bool(&e.More)
	}
	if c.has(1) {
		c.bool(&e.Mine)
	}
	c.close(outer)
}
