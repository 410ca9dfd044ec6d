package client

import (
	"bytes"
	"encoding/json"
	"time"
	"unicode/utf8"
)

// This file defines the JSON forms that the HTTP API and the CLI use. A key that is not
// valid UTF-8 is encoded as key_b64.

type keyJSON struct {
	Key    *string `json:"key,omitempty"`
	KeyB64 []byte  `json:"key_b64,omitempty"`
}

func keyOf(key string) keyJSON {
	if utf8.ValidString(key) {
		return keyJSON{Key: &key}
	}
	return keyJSON{KeyB64: []byte(key)}
}

type entryJSON struct {
	keyJSON
	Type      Type          `json:"type,omitempty"`
	Value     *[]byte       `json:"value,omitempty"`
	Version   string        `json:"version,omitempty"`
	Origin    string        `json:"origin,omitempty"`
	Modified  time.Time     `json:"modified,omitzero"`
	Expires   time.Time     `json:"expires,omitzero"`
	Ephemeral bool          `json:"ephemeral,omitempty"`
	Siblings  []siblingJSON `json:"siblings,omitempty"`
}

type siblingJSON struct {
	Value    []byte    `json:"value"`
	Version  string    `json:"version"`
	Origin   string    `json:"origin"`
	Modified time.Time `json:"modified"`
}

// MarshalJSON encodes e in the format of the HTTP API. It omits a nil Value.
func (e Entry) MarshalJSON() ([]byte, error) { return marshalPlain(e.json()) }

func (e Entry) json() entryJSON {
	out := entryJSON{
		keyJSON:   keyOf(e.Key),
		Type:      e.Type,
		Version:   e.Version.String(),
		Origin:    e.Origin,
		Modified:  e.Modified.UTC(),
		Expires:   e.Expires.UTC(),
		Ephemeral: e.Ephemeral,
	}
	if e.Value != nil {
		out.Value = &e.Value
	}
	for _, s := range e.Siblings {
		out.Siblings = append(out.Siblings, siblingJSON{append([]byte{}, s.Value...), s.Version.String(), s.Origin, s.Modified.UTC()})
	}
	return out
}

// MarshalJSON encodes e in the format of the HTTP API.
func (e Event) MarshalJSON() ([]byte, error) {
	out := struct {
		Type   EventType  `json:"type"`
		Entry  *entryJSON `json:"entry,omitempty"`
		Prev   *entryJSON `json:"prev,omitempty"`
		Reason Reason     `json:"reason,omitempty"`
		Cursor Cursor     `json:"cursor,omitempty"`
		More   bool       `json:"more,omitempty"`
	}{Type: e.Type, Reason: e.Reason, Cursor: e.Cursor, More: e.More}
	if e.Type == EventPut || e.Type == EventDelete {
		entry := e.Entry.json()
		out.Entry = &entry
	}
	if e.Prev != nil {
		prev := e.Prev.json()
		out.Prev = &prev
	}
	return marshalPlain(out)
}

// MarshalJSON encodes m in the format of the HTTP API.
func (m Member) MarshalJSON() ([]byte, error) {
	type plain Member
	m.Roles, m.LastSeen = list(m.Roles), m.LastSeen.UTC()
	return marshalPlain(struct {
		plain
		RTT float64 `json:"rtt_ms,omitempty"`
	}{plain(m), milliseconds(m.RTT)})
}

// MarshalJSON encodes k in the format of the HTTP API.
func (k KeyspaceInfo) MarshalJSON() ([]byte, error) {
	type plain KeyspaceInfo
	k.Members = list(k.Members)
	return marshalPlain(plain(k))
}

// MarshalJSON encodes d in the format of the HTTP API.
func (d Digest) MarshalJSON() ([]byte, error) {
	type plain Digest
	return marshalPlain(plain(d))
}

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// list replaces a nil slice with an empty one, so that it encodes as [] and not null.
// dict does the same for maps.
func list[T any](s []T) []T {
	if s == nil {
		return []T{}
	}
	return s
}

func dict[K comparable, V any](m map[K]V) map[K]V {
	if m == nil {
		return map[K]V{}
	}
	return m
}

// marshalPlain is json.Marshal without HTML escaping of <, > and &. The output is never
// embedded in HTML.
func marshalPlain(v any) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return nil, err
	}
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), nil
}
