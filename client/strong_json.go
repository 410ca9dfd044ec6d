package client

import (
	"math"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/meshkv/meshkv/internal/model/keysession"
)

// String returns the decimal form that the HTTP API and the CLI use.
func (id SessionID) String() string { return strconv.FormatUint(uint64(id), 10) }

// ParseSessionID is the inverse of String.
func ParseSessionID(s string) (SessionID, error) {
	n, err := strconv.ParseUint(s, 10, 64)
	if err != nil || n == 0 {
		return 0, errSessionID
	}
	return SessionID(n), nil
}

// String returns the mode's name in the HTTP API.
func (m LockMode) String() string {
	switch m {
	case Exclusive:
		return "exclusive"
	case Shared:
		return "shared"
	case Place:
		return "place"
	}
	return "mode " + strconv.Itoa(int(m))
}

// valueJSON encodes bytes as the string "value", or as "value_b64" if they are not
// valid UTF-8.
type valueJSON struct {
	Value    *string `json:"value,omitempty"`
	ValueB64 []byte  `json:"value_b64,omitempty"`
}

func valueOf(b []byte) valueJSON {
	if utf8.Valid(b) {
		s := string(b)
		return valueJSON{Value: &s}
	}
	return valueJSON{ValueB64: b}
}

// MarshalJSON encodes e like an Entry of the HTTP API, with the additional fields of
// strong keyspaces.
func (e StrongEntry) MarshalJSON() ([]byte, error) {
	return marshalPlain(struct {
		keyJSON
		Value    []byte    `json:"value"`
		Version  string    `json:"version"`
		Create   uint64    `json:"create"`
		Mod      uint64    `json:"mod"`
		Puts     uint64    `json:"puts"`
		Session  string    `json:"session,omitempty"`
		Modified time.Time `json:"modified,omitzero"`
		Expires  time.Time `json:"expires,omitzero"`
	}{
		keyJSON: keyOf(e.Key), Value: append([]byte{}, e.Value...), Version: Version{Seq: e.Mod}.String(),
		Create: e.Create, Mod: e.Mod, Puts: e.Version, Session: sessionJSON(e.reportedSession()),
		Modified: timeOf(e.ModifiedMillis * int64(time.Millisecond)).UTC(), Expires: e.Expires().UTC(),
	})
}

// Expires returns ExpiresMillis as a time, or the zero time if the key has no TTL. Like
// Entry.Expires on the wire, the result is capped at the year 2262.
func (e *StrongEntry) Expires() time.Time {
	return timeOf(min(e.ExpiresMillis, math.MaxInt64/int64(time.Millisecond)) * int64(time.Millisecond))
}

// reportedSession returns the session that applications see; see package keysession.
func (e *StrongEntry) reportedSession() SessionID {
	if e.Session == 0 && e.ExpiresMillis != 0 {
		return SessionID(keysession.ID(e.Key, e.Mod))
	}
	return e.Session
}

func sessionJSON(id SessionID) string {
	if id == 0 {
		return ""
	}
	return id.String()
}

// MarshalJSON encodes r in the format of the HTTP API.
func (r TxnResult) MarshalJSON() ([]byte, error) {
	return marshalPlain(struct {
		Succeeded bool          `json:"succeeded"`
		Results   []TxnOpResult `json:"results"`
		Version   string        `json:"version"`
	}{r.Succeeded, list(r.Results), Version{Seq: r.Revision}.String()})
}

// MarshalJSON encodes r in the format of the HTTP API.
func (r TxnOpResult) MarshalJSON() ([]byte, error) {
	type plain TxnOpResult
	return marshalPlain(plain(r))
}

// MarshalJSON encodes h in the format of the HTTP API.
func (h LockHolder) MarshalJSON() ([]byte, error) {
	h.Since = h.Since.UTC()
	return marshalPlain(struct {
		Session string       `json:"session"`
		Token   FencingToken `json:"token,omitempty"`
		Mode    string       `json:"mode"`
		valueJSON
		Delayed bool `json:"delayed,omitempty"`
		SessionOrigin
	}{h.Session.String(), h.Token, h.Mode.String(), valueOf(h.Value), h.Delayed, h.SessionOrigin})
}

// MarshalJSON encodes l in the format of the HTTP API.
func (l LockInfo) MarshalJSON() ([]byte, error) {
	return marshalPlain(struct {
		Name    string       `json:"name"`
		Holders []LockHolder `json:"holders"`
		Waiting []LockHolder `json:"waiting"`
	}{l.Name, list(l.Holders), list(l.Waiting)})
}

// MarshalJSON encodes l in the format of the HTTP API. The field "leader" holds the
// leader's session ID, and is empty if there is no leader.
func (l Leader) MarshalJSON() ([]byte, error) {
	out := struct {
		Leader string `json:"leader"`
		valueJSON
		Token FencingToken `json:"token,omitempty"`
		Known bool         `json:"known"`
	}{Known: l.Known}
	if l.Elected {
		out.Leader, out.valueJSON, out.Token = l.Session.String(), valueOf(l.Value), l.Token
	}
	return marshalPlain(out)
}

// MarshalJSON encodes a in the format of the HTTP API.
func (a Allocation) MarshalJSON() ([]byte, error) {
	return marshalPlain(struct {
		First     uint64       `json:"first"`
		FirstText string       `json:"first_text,omitempty"`
		Size      uint64       `json:"size"`
		SizeText  string       `json:"size_text,omitempty"`
		Token     FencingToken `json:"token"`
		Session   string       `json:"session,omitempty"`
		Label     string       `json:"label,omitempty"`
	}{a.First, integerText(a.First), a.Size, integerText(a.Size), a.Token, sessionJSON(a.Session), a.Label})
}

// MarshalJSON encodes i in the format of the HTTP API.
func (i StrongInfo) MarshalJSON() ([]byte, error) {
	type plain StrongInfo
	i.Voters = list(i.Voters)
	return marshalPlain(plain(i))
}

// MarshalJSON encodes v in the format of the HTTP API.
func (v StrongVoter) MarshalJSON() ([]byte, error) {
	type plain StrongVoter
	return marshalPlain(plain(v))
}

// MarshalJSON encodes r in the format of the HTTP API.
func (r RecoveryReport) MarshalJSON() ([]byte, error) {
	type plain RecoveryReport
	return marshalPlain(plain(r))
}
