package client

import (
	"bytes"
	"errors"
	"io"
	"math"
	"reflect"
	"testing"
	"time"

	"github.com/vmihailenco/msgpack/v5"
	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/client/wire"
	"github.com/meshkv/meshkv/internal/model/undo"
)

func genValue(t *rapid.T, label string, nilToo bool) []byte {
	switch rapid.IntRange(0, 4).Draw(t, label+" kind") {
	case 0:
		if nilToo {
			return nil
		}
	case 1:
		n := rapid.SampledFrom([]int{255, 256, 65535, 65536}).Draw(t, label+" size")
		return bytes.Repeat([]byte{'x'}, n)
	}
	return append([]byte{}, rapid.SliceOfN(rapid.Byte(), 0, 20).Draw(t, label)...)
}

func genString(t *rapid.T, label string) string { return string(genValue(t, label, false)) }

func genToken(t *rapid.T) Token { return Token(genString(t, "token")) }

func genVersion(t *rapid.T) Version {
	return Version{rapid.Uint64().Draw(t, "inc"), rapid.Uint64().Draw(t, "seq")}
}

func genAcks(t *rapid.T) AckPolicy {
	return AckPolicy(rapid.IntRange(int(AcksAll), MaxAcks).Draw(t, "acks"))
}

func genPath(t *rapid.T) []string {
	if rapid.Bool().Draw(t, "no path") {
		return nil
	}
	return append([]string{}, rapid.SliceOfN(rapid.StringN(0, 5, -1), 0, 3).Draw(t, "path")...)
}

// genOut generates a destination for a reply's consistency token, or nil.
func genOut(t *rapid.T) *Token {
	if rapid.Bool().Draw(t, "token wanted") {
		return new(Token)
	}
	return nil
}

func genCall(t *rapid.T) Call {
	c := Call{Op: rapid.SampledFrom([]Operation{
		OpPut, OpGet, OpDelete, OpList, OpWatch, OpInfo, OpDigest, OpKeyspaces, OpMembers, OpStatus, OpLeave, OpForceLeave, OpUpdate, OpView, OpElements,
		OpHistory, OpListAt, OpSettings, OpKnown, OpCreateKeyspace, OpRemoveVoter, OpCompareReplicas, 200,
	}).Draw(t, "operation")}
	if c.Op > adminOperations {
		c.Keyspace, c.Key = genString(t, "keyspace"), genString(t, "server")
		c.Spec = &KeyspaceSpec{Name: c.Keyspace, Mode: genString(t, "mode"), Voters: rapid.IntRange(0, 9).Draw(t, "voters"), OwnLog: rapid.Bool().Draw(t, "own log")}
		return c
	}
	on := func(label string) bool { return rapid.Bool().Draw(t, label) }
	switch c.Op {
	case OpKeyspaces, OpStatus, OpLeave:
		return c
	case OpMembers:
		c.Key = "digest" + genString(t, "digest") // an empty one is omitted, so no unknown field can follow it
		return c
	case OpPut, OpGet, OpDelete, OpList, OpWatch, OpUpdate:
		c.ExpectStrong = on("expect strong")
	case OpForceLeave:
		c.Key = genString(t, "member")
		return c
	}
	c.Keyspace = genString(t, "keyspace")
	switch c.Op {
	case OpPut, OpGet, OpDelete, OpList, OpWatch, OpView, OpElements, OpHistory, OpListAt:
		c.Key = genString(t, "key")
	}
	switch c.Op {
	case OpPut:
		c.Value = genValue(t, "value", false)
		c.Put = &PutOptions{
			TTL: time.Duration(rapid.Int64().Draw(t, "ttl")), Ephemeral: on("ephemeral"), Durable: on("durable"), Acks: genAcks(t), IfAbsent: on("absent"),
			IfVersion: genVersion(t), Token: genOut(t), Session: SessionID(rapid.Uint64().Draw(t, "session")),
		}
		if on("guarded") {
			c.Put.Guard = LockToken{genString(t, "lock"), FencingToken(rapid.Uint64Min(1).Draw(t, "fencing token"))}
		}
	case OpGet:
		c.Get = &GetOptions{
			Linearizable: on("linearizable"), Local: on("local"), Revision: rapid.Uint64().Draw(t, "revision"), After: genToken(t), Token: genOut(t), Siblings: on("siblings"),
		}
	case OpDelete:
		c.Delete = &DeleteOptions{Durable: on("durable"), Acks: genAcks(t), IfVersion: genVersion(t), Token: genOut(t)}
	case OpList:
		c.List = &ListOptions{
			Limit: rapid.IntRange(0, 1<<20).Draw(t, "limit"), After: genString(t, "after"), KeysOnly: on("keys only"), Token: genOut(t), Local: on("local"),
			Revision: rapid.Uint64().Draw(t, "revision"), At: new(uint64),
		}
	case OpWatch:
		c.Watch = &WatchOptions{From: Cursor(genString(t, "from")), UpdatesOnly: on("updates only"), Exact: on("exact"), contents: on("contents")}
		if on("one key") {
			c.Watch.key = c.Key
		}
	case OpUpdate:
		c.Update = &UpdateOptions{Durable: on("durable"), Acks: genAcks(t), Override: on("override"), After: genToken(t), Token: genOut(t)}
		c.OnlyMissing = on("only missing")
		if on("fingerprint") {
			c.IfFingerprint = rapid.Uint64().Draw(t, "fingerprint")
		}
		if on("combine") {
			c.Combine = &undo.Combine{LastWriter: rapid.Uint64().Draw(t, "last writer"), SavedMs: rapid.Int64().Draw(t, "saved")}
		}
		for range rapid.IntRange(0, 3).Draw(t, "changes") {
			c.Steps = append(c.Steps, Change{
				Verb: Verb(rapid.IntRange(0, 255).Draw(t, "verb")), Key: genString(t, "key"), Path: genPath(t), Value: genValue(t, "value", true),
				N: rapid.Int64().Draw(t, "n"), Bound: rapid.Int64().Draw(t, "bound"), To: genString(t, "to"), TTL: time.Duration(rapid.Int64().Draw(t, "ttl")),
				Ephemeral: on("ephemeral"), Expires: timeOf(rapid.Int64().Draw(t, "expires")),
			})
		}
	case OpView:
		c.Get = &GetOptions{After: genToken(t), Token: genOut(t)}
	case OpElements:
		c.Elements = &ElementsOptions{
			Type: Type(genString(t, "type")), Under: genPath(t), After: Position(genString(t, "after")), Limit: rapid.IntRange(0, 1<<20).Draw(t, "limit"),
			Seen: genToken(t), Token: genOut(t),
		}
	case OpHistory:
		c.History = &HistoryOptions{Limit: rapid.IntRange(0, MaxHistory).Draw(t, "limit"), Local: on("local")}
	case OpListAt:
		c.Past = &PastOptions{Moment: Moment{Ago: time.Duration(rapid.Int64().Draw(t, "ago"))}, Limit: rapid.IntRange(0, 9).Draw(t, "limit")}
	case OpSettings:
		if on("change") {
			frozen := on("frozen")
			c.Settings = &SettingsChange{Frozen: &frozen}
		}
	case OpKnown:
		c.Life = rapid.Uint32().Draw(t, "life")
	}
	// A write or list that waits for a token always gets one in its reply.
	if after, out := c.tokens(); out != nil && *out != nil && (c.Op == OpPut || c.Op == OpDelete || c.Op == OpList) {
		*after = genToken(t)
	}
	if c.relayable() && on("passed on") {
		c.Member = "other"
	}
	return c
}

// withUnknownFields appends fields to payload, as a newer version might.
func withUnknownFields(t *rapid.T, payload []byte) []byte {
	extra, err := msgpack.Marshal(map[string]any{"a": []any{1, "x", nil, 1.5, true}, "b": time.Unix(1, 1)})
	if err != nil {
		t.Fatal(err)
	}
	if payload[0]&0xf0 != 0x90 {
		t.Fatalf("array head %x", payload[0])
	}
	out := append([]byte{0xdc, 0, payload[0]&0xf + 2}, payload[1:]...)
	return append(append(out, extra...), 0xcd, 1, 2)
}

// checkIsMsgpack decodes payload with an independent msgpack library.
func checkIsMsgpack(t *rapid.T, payload []byte) {
	d := msgpack.NewDecoder(bytes.NewReader(payload))
	v, err := d.DecodeInterface()
	if err != nil {
		t.Fatalf("not msgpack: %v", err)
	}
	if _, ok := v.([]any); !ok {
		t.Fatalf("got a %T, want an array", v)
	}
	if _, err := d.DecodeInterface(); !errors.Is(err, io.EOF) {
		t.Fatalf("after the array: %v", err)
	}
}

func TestRequestRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := genCall(t)
		head := wire.Head{ID: rapid.Uint64().Draw(t, "id"), Timeout: time.Duration(rapid.Int64Range(0, 3_600_000_000).Draw(t, "timeout")) * time.Microsecond}
		if want.Op == OpWatch {
			head.Credit = rapid.Uint64().Draw(t, "credit")
		}
		frame, err := want.AppendRequest([]byte("before"), head)
		if err != nil {
			t.Fatal(err)
		}
		payload := frame[len("before")+wire.HeaderBytes:]
		checkIsMsgpack(t, payload)
		for _, p := range [][]byte{payload, withUnknownFields(t, payload)} {
			var got Call
			h, err := got.ReadRequest(p)
			h.Type = 0
			if err != nil || h != head || !reflect.DeepEqual(got, want) {
				t.Fatalf("got %+v %+v, %v; want %+v %+v", h, got, err, head, want)
			}
		}
		n := rapid.IntRange(0, len(payload)-1).Draw(t, "length")
		if _, err := new(Call).ReadRequest(payload[:n:n]); !errors.Is(err, wire.ErrFrame) {
			t.Fatalf("%d of %d bytes: got %v", n, len(payload), err)
		}
	})
}

// Requests from older clients, which lack the trailing fields, are still decoded.
func TestOlderRequests(t *testing.T) {
	for _, tt := range []struct {
		call  Call
		later int // number of one-byte trailing fields that the old client omits
	}{
		{Call{Op: OpPut, Keyspace: "k", Key: "a", Value: []byte("v"), Put: &PutOptions{}}, 3},
		{Call{Op: OpGet, Keyspace: "k", Key: "a", Get: &GetOptions{After: "5-1"}}, 2},
		{Call{Op: OpDelete, Keyspace: "k", Key: "a", Delete: &DeleteOptions{Durable: true}}, 4},
		{Call{Op: OpList, Keyspace: "k", List: &ListOptions{Limit: 7, At: new(uint64)}}, 2},
	} {
		frame, err := tt.call.AppendRequest(nil, wire.Head{})
		if err != nil {
			t.Fatal(err)
		}
		payload := frame[wire.HeaderBytes : len(frame)-tt.later]
		payload[0] -= byte(tt.later)
		var got Call
		if _, err := got.ReadRequest(payload); err != nil || !reflect.DeepEqual(got, tt.call) {
			t.Errorf("%v: got %+v, %v; want %+v", tt.call.Op, got, err, tt.call)
		}
	}
}

func genTime(t *rapid.T, label string) time.Time { return timeOf(rapid.Int64().Draw(t, label)) }

func genEntry(t *rapid.T) Entry {
	e := Entry{
		Key: genString(t, "key"), Version: genVersion(t), Origin: genString(t, "origin"), Modified: genTime(t, "modified"), Expires: genTime(t, "expires"),
		Ephemeral: rapid.Bool().Draw(t, "ephemeral"), Type: Type(genString(t, "type")),
	}
	if e.Type == TypeRegister {
		e.Value = genValue(t, "value", false)
	}
	for range rapid.IntRange(0, 2).Draw(t, "siblings") {
		e.Siblings = append(e.Siblings, Sibling{genValue(t, "sibling", false), genVersion(t), genString(t, "origin"), genTime(t, "modified")})
	}
	return e
}

// genReply generates a reply to c, and sets the token and revision options of c.
func genReply(t *rapid.T, c *Call) (r Reply) {
	if _, out := c.tokens(); out != nil && *out != nil {
		**out = genToken(t)
	}
	switch c.Op {
	case OpPut, OpUpdate, OpDelete:
		r.Version, r.Deleted = genVersion(t), rapid.Bool().Draw(t, "deleted")
	case OpGet:
		r.Entry = genEntry(t)
	case OpList:
		*c.List.At, c.List.KeysOnly, r.More = rapid.Uint64().Draw(t, "revision"), false, rapid.Bool().Draw(t, "more")
		for range rapid.IntRange(0, 20).Draw(t, "entries") {
			r.Entries = append(r.Entries, genEntry(t))
		}
	case OpView:
		r.Document = View{Key: c.Key, Type: TypeCounter, Version: genVersion(t), Modified: genTime(t, "modified"), Number: rapid.Int64().Draw(t, "number")}
	case OpElements:
		r.More = rapid.Bool().Draw(t, "more")
		for range rapid.IntRange(0, 5).Draw(t, "elements") {
			r.Elements = append(r.Elements, Element{Path: genPath(t), Value: genValue(t, "value", true), Position: Position(genString(t, "position")), Version: genVersion(t)})
		}
	case OpInfo:
		r.Document = KeyspaceInfo{Name: "k", Keys: rapid.Int().Draw(t, "keys")}
	case OpDigest:
		r.Document = Digest{Keyspace: "k"}
	case OpKnown:
		r.Document = genValue(t, "known", false)
	}
	return r
}

func readReply(payload []byte, c *Call) (Reply, error) {
	d := newDecoder(payload)
	var t wire.ReplyType
	_, t, d.left = d.ReplyHead()
	var a rawReply
	if err := a.read(&d, t); err != nil {
		return Reply{}, err
	}
	return a.toReply(c)
}

// A node that is leaving a keyspace replies with an empty document, which must not be
// decoded as a missing one.
func TestDocumentWithoutBytes(t *testing.T) {
	c := Call{Op: OpKnown, Keyspace: "k"}
	frame, err := (&Reply{Document: []byte(nil)}).AppendReply(nil, 7, &c)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := documentOf[[]byte](readReply(frame[wire.HeaderBytes:], &c)); err != nil || len(got) > 0 {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestReplyRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := genCall(t)
		switch c.Op {
		case OpPut, OpGet, OpDelete, OpList, OpInfo, OpDigest, OpLeave, OpUpdate, OpView, OpElements, OpKnown:
		default:
			return
		}
		want := genReply(t, &c)
		frame, err := want.AppendReply(nil, 7, &c)
		if err != nil {
			t.Fatal(err)
		}
		payload := frame[wire.HeaderBytes:]
		checkIsMsgpack(t, payload)
		token := c.Token()
		for _, p := range [][]byte{payload, withUnknownFields(t, payload)} {
			if _, out := c.tokens(); out != nil && *out != nil {
				**out = ""
			}
			got, err := readReply(p, &c)
			if err != nil || !reflect.DeepEqual(got, want) || c.Token() != token {
				t.Fatalf("got %+v, %v; want %+v", got, err, want)
			}
		}
		n := rapid.IntRange(0, len(payload)-1).Draw(t, "length")
		if _, err := readReply(payload[:n:n], &c); !errors.Is(err, wire.ErrFrame) {
			t.Fatalf("%d of %d bytes: got %v", n, len(payload), err)
		}
	})
}

func TestEventRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := Event{
			Type: rapid.SampledFrom(eventTypes[1:]).Draw(t, "type"), Reason: Reason(genString(t, "reason")), Cursor: Cursor(genString(t, "cursor")),
			More: rapid.Bool().Draw(t, "more"), Mine: rapid.Bool().Draw(t, "mine"),
		}
		if want.Type == EventPut || want.Type == EventDelete {
			want.Entry = genEntry(t)
		}
		if rapid.Bool().Draw(t, "has prev") {
			prev := genEntry(t)
			want.Prev = &prev
		}
		payload := want.AppendReply(nil, 7)[wire.HeaderBytes:]
		checkIsMsgpack(t, payload)
		for _, p := range [][]byte{payload, withUnknownFields(t, payload)} {
			d := newDecoder(p)
			_, _, d.left = d.ReplyHead()
			if got, err := readEvents(&d); err != nil || len(got) != 1 || !reflect.DeepEqual(got[0], want) {
				t.Fatalf("got %+v, %v; want %+v", got, err, want)
			}
		}
	})
}

func FuzzReadRequest(f *testing.F) {
	for op := range Operation(140) {
		c := Call{
			Op: op, Keyspace: "k", Key: "key", Value: []byte("v"), Steps: []Change{{Verb: VerbPut, Key: "a"}},
			Strong: &StrongCall{Kind: CallTxn, Txn: &Txn{}},
		}
		if frame, err := c.AppendRequest(nil, wire.Head{ID: 1}); err == nil {
			f.Add(frame[wire.HeaderBytes:])
		}
	}
	f.Add([]byte{0x93, 1, 14, 0xdd, 0xff, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, payload []byte) {
		var c, again Call
		h, err := c.ReadRequest(payload)
		if err != nil {
			if !errors.Is(err, wire.ErrFrame) && !errors.Is(err, ErrBadRequest) {
				t.Errorf("got %v", err)
			}
			return
		}
		c.Changes()
		c.Waits()
		c.Scopes()
		if c.Op == wire.Credit {
			return // a control request, which wire.AppendSignal encodes
		}
		frame, err := c.AppendRequest(nil, h)
		if err != nil {
			return // too large, or an invalid transaction
		}
		if _, err := again.ReadRequest(frame[wire.HeaderBytes:]); err != nil || c.Op != again.Op || c.Key != again.Key || !bytes.Equal(c.Value, again.Value) {
			t.Errorf("encoded again: got %+v, %v; want %+v", again, err, c)
		}
	})
}

func FuzzReadReply(f *testing.F) {
	entry := Entry{Key: "k", Value: []byte("v"), Siblings: []Sibling{{Value: []byte("w")}}}
	reply := Reply{Entry: entry, Entries: []Entry{entry, entry}, Elements: []Element{{Path: []string{"a"}}}}
	for op := range Operation(140) {
		if frame, err := reply.AppendReply(nil, 1, &Call{Op: op, Strong: new(StrongCall)}); err == nil {
			f.Add(uint8(op), frame[wire.HeaderBytes:])
		}
	}
	f.Fuzz(func(t *testing.T, op uint8, payload []byte) {
		readReply(payload, &Call{Op: Operation(op), Key: "k", Strong: new(StrongCall)})
		d := newDecoder(payload)
		_, _, d.left = d.ReplyHead()
		readEvents(&d)
	})
}

// An expiry time centuries in the future must not overflow into the past.
func TestFarExpiry(t *testing.T) {
	far := time.Now().Add(math.MaxInt64)
	changes, err := ReadChanges(AppendChanges(nil, []Change{{Verb: VerbPut, Key: "a", Expires: far}}))
	if err != nil || !changes[0].Expires.After(time.Now()) {
		t.Errorf("%v was decoded as %v, %v", far, changes[0].Expires, err)
	}
}
