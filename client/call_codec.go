package client

import (
	"bytes"
	"encoding/json"
	"fmt"

	"github.com/meshkv/meshkv/client/wire"
	"github.com/meshkv/meshkv/internal/base/jsonlimit"
	"github.com/meshkv/meshkv/internal/model/op"
)

// This file encodes and decodes requests of the native protocol.

// Request types on the wire that have no Op constant. Each is either an envelope that
// wraps another operation, or a variant of an operation.
const (
	requestAdmin Operation = 17
	requestRelay Operation = 28
	// requestGuarded is a Put with a Guard. It has its own type so that older nodes
	// reject it instead of ignoring the guard.
	requestGuarded Operation = 29
	// requestContents is a watch opened by [Contents]. It has its own type so that
	// older nodes reject it instead of treating it as an ordinary watch.
	requestContents Operation = 30
	// adminOperations is the first Operation that is an administrative call. Such a
	// call is sent inside requestAdmin, as its Operation minus adminOperations.
	adminOperations Operation = 128
)

// Bits of a request's flags field.
const (
	flagEphemeral uint64 = 1 << iota
	flagDurable
	flagIfAbsent
	flagLinearizable
	flagSiblings
	flagKeysOnly
	flagUpdatesOnly
	flagLocal
	flagExact
	flagOverride
	flagOneKey
	flagHideSiblings
	flagExpectStrong
)

// requestFields returns the number of fields that follow the header of a request, given
// the request's type and the wire layout of its operation.
func requestFields(request Operation, layout op.Request) int {
	switch request {
	case requestAdmin, requestRelay:
		return 1
	case requestGuarded:
		return 12
	}
	switch layout {
	case op.ReqPut:
		return 10
	case op.ReqDelete, op.ReqList:
		return 7
	case op.ReqGet:
		return 6
	case op.ReqWatch:
		return 5
	case op.ReqUpdate, op.ReqKey, op.ReqElements, op.ReqPast:
		return 3
	case op.ReqStrong:
		return 2
	case op.ReqKeyspace, op.ReqName, op.ReqHistory, op.ReqSettings, op.ReqKnown, op.ReqService, op.ReqMembers:
		return 1
	}
	return 0
}

// request returns the request type under which the call is sent.
func (c *Call) request() Operation {
	switch {
	case c.Member != "":
		return requestRelay
	case c.Op >= adminOperations:
		return requestAdmin
	case c.Op == requestRelay:
		return 0 // 0 is an invalid type: the call is a relay envelope, but names no Member to relay to
	case c.Op == OpPut && c.Put != nil && c.Put.Guard != LockToken{}:
		return requestGuarded
	case c.Op == OpWatch && c.Watch.Contents():
		return requestContents
	}
	return c.Op
}

// AppendRequest appends the call to b as one request frame, with the header h and the
// call's request type. It returns b unchanged with ErrTooLarge if the call does not fit
// in a frame, or with ErrBadRequest if its transaction is invalid.
func (c *Call) AppendRequest(b []byte, h wire.Head) ([]byte, error) {
	if n := len(c.Key) + len(c.Value); n > wire.MaxRequest { // check first, to avoid copying a huge value only to reject it
		return b, errRequest(n)
	}
	if c.Op == OpStrong {
		if err := c.Strong.Check(); err != nil {
			return b, err
		}
	}
	framed, at := wire.OpenFrame(b)
	framed = c.appendRequest(framed, h)
	if n := len(framed) - at - wire.HeaderBytes; n > wire.MaxRequest {
		return b, errRequest(n)
	}
	return wire.SealFrame(framed, at), nil
}

func errRequest(n int) error {
	return fmt.Errorf("%w: the request is %d bytes, the limit is %d bytes", ErrTooLarge, n, wire.MaxRequest)
}

func (c *Call) appendRequest(b []byte, h wire.Head) []byte {
	request := c.request()
	h.Type = uint8(request)
	w := coder{left: requestFields(request, operations[c.Op].Request)}
	if request == OpMembers && c.Key == "" {
		w.left = 0 // only a blocking query has a field
	}
	if c.Author == "" {
		w.b = wire.AppendHead(b, h, w.left)
		w.call(c, request, &h)
		return w.b
	}
	// The author follows the request's own fields, after a nil that tells it from future ones.
	w.b = wire.AppendHead(b, h, w.left+2)
	w.call(c, request, &h)
	return wire.AppendBin(wire.AppendNil(w.b), c.Author)
}

// ReadRequest decodes a request frame's payload into c. Value and the values in Steps
// alias payload. For a control request (ping, cancel, credit), only the returned header
// is meaningful.
//
// The error matches wire.ErrFrame if the payload is malformed, and ErrBadRequest if it
// is well-formed but invalid.
func (c *Call) ReadRequest(payload []byte) (wire.Head, error) {
	*c = Call{}
	d := newDecoder(payload)
	var h wire.Head
	h, d.left = d.Head()
	request := Operation(h.Type)
	switch c.Op = request; request {
	case requestGuarded:
		c.Op = OpPut
	case requestContents:
		c.Op = OpWatch
	}
	d.call(c, request, &h)
	if d.left >= 2 && d.Nil() {
		d.need(2)
		text(&d, &c.Author)
	}
	d.close(0)
	switch err := d.End(); {
	case err != nil:
		return h, err
	case request >= adminOperations: // administrative calls are valid only inside requestAdmin
		return h, fmt.Errorf("%w: unknown request type %d; the client may run a newer version than this node", ErrBadRequest, h.Type)
	case d.invalid != nil:
		return h, fmt.Errorf("%w: %v: %w", ErrBadRequest, c.Op, d.invalid)
	}
	return h, nil
}

// call encodes or decodes the fields that follow a request's header.
func (c *coder) call(v *Call, request Operation, h *wire.Head) {
	switch request {
	case wire.Credit:
		c.need(1)
		number(c, &h.Credit)
		return
	case requestAdmin:
		c.need(1)
		c.body(func(c *coder) { c.admin(v) })
		return
	case requestRelay:
		c.need(1)
		c.body(func(c *coder) { c.relayed(v) })
		return
	}
	switch layout := operations[v.Op].Request; layout {
	case op.ReqName:
		c.need(1)
		text(c, &v.Key)
	case op.ReqMembers:
		if c.has(1) { // version 0.4 and earlier neither send nor read the field
			text(c, &v.Key)
		}
	case op.ReqService:
		c.options(orNew(c, &v.Service))
	case op.ReqPast:
		c.need(2)
		text(c, &v.Keyspace)
		text(c, &v.Key)
		c.options(orNew(c, &v.Past))
	case op.ReqKeyspace:
		c.need(1)
		text(c, &v.Keyspace)
	case op.ReqStrong:
		c.need(2)
		text(c, &v.Keyspace)
		c.body(func(c *coder) { c.strongCall(orNew(c, &v.Strong)) })
	case op.ReqUpdate, op.ReqKey, op.ReqElements:
		c.need(2)
		text(c, &v.Keyspace)
		c.body(func(c *coder) { c.typed(v, layout) })
		_, out := v.tokens()
		if out == nil {
			out = new(*Token)
		}
		c.sessionToken(new(Token), out)
	case op.ReqPut, op.ReqGet, op.ReqDelete, op.ReqList, op.ReqWatch:
		c.need(3)
		text(c, &v.Keyspace)
		text(c, &v.Key)
		c.keyOptions(v, layout, request, h)
	case op.ReqHistory, op.ReqSettings, op.ReqKnown:
		c.need(1)
		c.body(func(c *coder) { c.operator(v, layout) })
	}
}

// sessionToken encodes or decodes the consistency token field at the end of a request.
// The field has three states:
//   - nil: the node neither waits for a token nor returns one;
//   - empty: the node returns a token in its reply;
//   - a token: the node waits until it has seen the token's writes, and returns a
//     token.
func (c *coder) sessionToken(after *Token, out **Token) {
	switch {
	case !c.has(1):
	case c.decode:
		if !c.Nil() {
			*out = new(Token)
			text(c, after)
		}
	case *after == "" && *out == nil:
		c.b = wire.AppendNil(c.b)
	default:
		text(c, after)
	}
}

func (c *coder) acks(p *AckPolicy) {
	n := acksNumber(*p)
	if number(c, &n); c.decode {
		*p = AcksOf(n)
	}
}

// keyOptions encodes or decodes the fields that follow the key or prefix of a put, get,
// delete, list or watch.
func (c *coder) keyOptions(v *Call, layout op.Request, request Operation, h *wire.Head) {
	strong := bit{flagExpectStrong, &v.ExpectStrong}
	switch layout {
	case op.ReqPut:
		o := orNew(c, &v.Put)
		c.bits(bit{flagEphemeral, &o.Ephemeral}, bit{flagDurable, &o.Durable}, bit{flagIfAbsent, &o.IfAbsent}, bit{flagHideSiblings, &o.HideSiblings}, strong)
		c.need(4)
		c.data(&v.Value)
		signed(c, &o.TTL)
		c.version(&o.IfVersion)
		if c.has(1) {
			number(c, &o.Session)
		}
		if c.has(1) {
			c.acks(&o.Acks)
		}
		if c.sessionToken(&o.After, &o.Token); request == requestGuarded {
			c.need(2)
			text(c, &o.Guard.Lock)
			number(c, &o.Guard.Token)
		}
	case op.ReqGet:
		o := orNew(c, &v.Get)
		c.bits(bit{flagLinearizable, &o.Linearizable}, bit{flagSiblings, &o.Siblings}, bit{flagLocal, &o.Local}, strong)
		c.need(1)
		if text(c, &o.After); c.has(1) {
			number(c, &o.Revision)
		}
		c.sessionToken(new(Token), &o.Token)
	case op.ReqDelete:
		o := orNew(c, &v.Delete)
		if c.bits(bit{flagDurable, &o.Durable}, strong); c.has(2) {
			c.version(&o.IfVersion)
		}
		if c.has(1) {
			c.acks(&o.Acks)
		}
		c.sessionToken(&o.After, &o.Token)
	case op.ReqList:
		o := orNew(c, &v.List)
		c.bits(bit{flagKeysOnly, &o.KeysOnly}, bit{flagSiblings, &o.Conflicts}, bit{flagLocal, &o.Local}, strong)
		c.need(2)
		text(c, &o.After)
		if c.count(&o.Limit); c.has(1) {
			number(c, &o.Revision)
		}
		if c.sessionToken(&o.Seen, &o.Token); c.decode {
			o.At = new(uint64)
		}
	case op.ReqWatch:
		o := orNew(c, &v.Watch)
		oneKey := o.key != ""
		c.bits(bit{flagUpdatesOnly, &o.UpdatesOnly}, bit{flagExact, &o.Exact}, bit{flagOneKey, &oneKey}, strong)
		c.need(2)
		text(c, &o.From)
		if number(c, &h.Credit); c.decode {
			if o.contents = request == requestContents; oneKey {
				o.key = v.Key
			}
		}
	}
}

// typed encodes or decodes the body of a call on CRDT data types: Update, View or
// Elements.
func (c *coder) typed(v *Call, layout op.Request) {
	switch layout {
	case op.ReqKey:
		outer := c.open(2, 0)
		text(c, &v.Key)
		text(c, &orNew(c, &v.Get).After)
		c.close(outer)
	case op.ReqElements:
		o := orNew(c, &v.Elements)
		outer := c.open(6, 0)
		text(c, &v.Key)
		text(c, &o.Type)
		c.path(&o.Under)
		text(c, &o.After)
		c.count(&o.Limit)
		text(c, &o.Seen)
		c.close(outer)
	default:
		o := orNew(c, &v.Update)
		extra := 0
		if v.Combine != nil {
			extra = 3
		} else if v.IfFingerprint != 0 {
			extra = 1
		}
		outer := c.open(4, extra)
		c.bits(bit{flagDurable, &o.Durable}, bit{flagOverride, &o.Override}, bit{flagExpectStrong, &v.ExpectStrong}, bit{flagIfAbsent, &v.OnlyMissing})
		text(c, &o.After)
		c.acks(&o.Acks)
		each(c, &v.Steps, (*coder).change)
		if c.has(1) {
			number(c, &v.IfFingerprint)
		}
		if c.has(2) {
			combine := orNew(c, &v.Combine)
			number(c, &combine.LastWriter)
			signed(c, &combine.SavedMs)
		}
		c.close(outer)
	}
}

// operator encodes or decodes the body of OpHistory, OpSettings or OpKnown.
func (c *coder) operator(v *Call, layout op.Request) {
	fields := 2
	if layout == op.ReqHistory {
		fields = 4
	}
	outer := c.open(fields, 0)
	switch text(c, &v.Keyspace); layout {
	case op.ReqHistory:
		o := orNew(c, &v.History)
		text(c, &v.Key)
		c.count(&o.Limit)
		c.bool(&o.Local)
	case op.ReqSettings:
		var change []byte
		if !c.decode && v.Changes() {
			change, _ = json.Marshal(v.Settings) // a SettingsChange always marshals
		}
		if c.data(&change); c.decode && len(change) > 0 {
			var settings SettingsChange
			settings, c.invalid = ParseSettingsChange(change)
			v.Settings = &settings
		}
	case op.ReqKnown:
		number(c, &v.Life)
	}
	c.close(outer)
}

// admin encodes or decodes the body of an administrative call.
func (c *coder) admin(v *Call) {
	extra := 1
	if !c.decode && c.adminOptions(v) != nil {
		extra = 2
	}
	outer := c.open(6, extra)
	spec, code := orNew(c, &v.Spec), uint8(v.Op-adminOperations)
	number(c, &code)
	text(c, &v.Keyspace)
	text(c, &v.Key)
	text(c, &spec.Mode)
	c.count(&spec.Voters)
	if number(c, &spec.Quota); c.has(1) {
		c.bool(&spec.OwnLog)
	}
	if c.decode {
		spec.Name, v.Op = v.Keyspace, Operation(min(code, 127))+adminOperations
	}
	if o := c.adminOptions(v); o != nil {
		c.options(o)
	}
	c.close(outer)
}

// adminOptions returns the field of v that an administrative call carries as JSON, or nil
// if it has none. When decoding, it allocates the field.
func (c *coder) adminOptions(v *Call) any {
	switch v.Op {
	case OpChangeAccess:
		return orNew(c, &v.Access)
	case OpJoinToken:
		return orNew(c, &v.Join)
	case OpRecover:
		return orNew(c, &v.Recover)
	case OpStartEpoch:
		return orNew(c, &v.Epoch)
	case OpRestoreSecurity:
		return orNew(c, &v.Security)
	case OpSupersede:
		return &v.Value
	case OpRevokeNode: // unlike the calls above, this one may be sent without an options field
		if v.Revoke != nil || c.decode && c.left > 0 {
			return orNew(c, &v.Revoke)
		}
	}
	return nil
}

// maxOptionObjects limits the JSON objects in the options of a call, which a node decodes
// before it checks the caller's permissions.
const maxOptionObjects = 4096

var errOptionObjects = fmt.Errorf("the call has more than %d JSON objects, such as health checks", maxOptionObjects)

// options encodes or decodes v, the options of an administrative call, as a trailing
// JSON field.
func (c *coder) options(v any) {
	if !c.has(1) {
		return
	}
	var text []byte
	if !c.decode {
		text, _ = json.Marshal(v)
	}
	if c.data(&text); c.decode {
		j := json.NewDecoder(jsonlimit.Objects(bytes.NewReader(text), maxOptionObjects, errOptionObjects))
		j.DisallowUnknownFields() // an unknown field may restrict a permission, so ignoring it could grant too much
		c.invalid = j.Decode(v)
	}
}

// relayed encodes or decodes the envelope of a call that is addressed to another
// member.
func (c *coder) relayed(v *Call) {
	member, payload := v.Member, []byte(nil)
	if !c.decode {
		call := *v
		call.Member = ""
		payload = call.appendRequest(nil, wire.Head{})
	}
	outer := c.open(2, 0)
	text(c, &member)
	c.data(&payload)
	if c.close(outer); !c.decode || c.Err() != nil {
		return
	}
	h, _ := wire.NewDecoder(payload).Head()
	if Operation(h.Type) != requestRelay {
		_, c.invalid = v.ReadRequest(payload)
	}
	if c.invalid == nil && !v.relayable() {
		c.invalid = fmt.Errorf("operation %v cannot be relayed to another member; connect to that member directly", v.Op)
	}
	v.Member = member
}
