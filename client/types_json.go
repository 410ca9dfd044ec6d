package client

import (
	"encoding/base64"
	"fmt"
	"time"
	"unicode/utf8"
)

// pathJSON encodes a path as "path", or as "path_b64" if any part is not valid UTF-8.
type pathJSON struct {
	Path    []string `json:"path,omitempty"`
	PathB64 [][]byte `json:"path_b64,omitempty"`
}

func pathOf(path []string) (out pathJSON) {
	for _, p := range path {
		if !utf8.ValidString(p) {
			for _, p := range path {
				out.PathB64 = append(out.PathB64, []byte(p))
			}
			return out
		}
	}
	out.Path = path
	return out
}

// String returns the form that the HTTP API and the CLI use: URL-safe base64 without
// padding.
func (p Position) String() string { return base64.RawURLEncoding.EncodeToString([]byte(p)) }

// ParsePosition is the inverse of String.
func ParsePosition(s string) (Position, error) {
	b, err := base64.RawURLEncoding.DecodeString(s)
	if err != nil {
		return "", fmt.Errorf("%w: invalid position %q: use a position from an earlier listing of the key's elements", ErrBadRequest, s)
	}
	return Position(b), nil
}

// MarshalJSON encodes e in the format of the HTTP API. It omits a nil Value.
func (e Element) MarshalJSON() ([]byte, error) {
	out := struct {
		pathJSON
		valueJSON
		Version   string    `json:"version"`
		Origin    string    `json:"origin"`
		Modified  time.Time `json:"modified,omitzero"`
		Expires   time.Time `json:"expires,omitzero"`
		Ephemeral bool      `json:"ephemeral,omitempty"`
		Position  string    `json:"position"`
	}{
		pathJSON: pathOf(e.Path), Version: e.Version.String(), Origin: e.Origin, Modified: e.Modified.UTC(),
		Expires: e.Expires.UTC(), Ephemeral: e.Ephemeral, Position: e.Position.String(),
	}
	if e.Value != nil {
		out.valueJSON = valueOf(e.Value)
	}
	return marshalPlain(out)
}

// MarshalJSON encodes v in the format of the HTTP API. Only counters and flags have a
// "value" field.
func (v View) MarshalJSON() ([]byte, error) {
	out := struct {
		keyJSON
		Type       string    `json:"type"`
		Value      any       `json:"value,omitempty"`
		Text       string    `json:"value_text,omitempty"`
		Bound      *int64    `json:"bound,omitempty"`
		BoundText  string    `json:"bound_text,omitempty"`
		Rights     *int64    `json:"rights,omitempty"`
		RightsText string    `json:"rights_text,omitempty"`
		Len        *int      `json:"len,omitempty"`
		Version    string    `json:"version"`
		Modified   time.Time `json:"modified,omitzero"`
		Expires    time.Time `json:"expires,omitzero"`
	}{keyJSON: keyOf(v.Key), Type: v.Type.String(), Version: v.Version.String(), Modified: v.Modified.UTC(), Expires: v.Expires.UTC()}
	switch v.Type {
	case TypeCounter:
		out.Value, out.Text = v.Number, integerText(v.Number)
	case TypeFlag, TypeInverseFlag:
		out.Value = v.Enabled
	case TypeBounded:
		out.Value, out.Bound, out.Rights = v.Number, &v.Bound, &v.Rights
		out.Text, out.BoundText, out.RightsText = integerText(v.Number), integerText(v.Bound), integerText(v.Rights)
	case TypeSet, TypeMap, TypeLog:
		out.Len = &v.Len
	}
	return marshalPlain(out)
}

// A Collected is a page of the elements of a set, map or log, for encoding as one JSON
// value.
type Collected struct {
	View     View
	Elements []Element
	More     bool // more elements may follow
}

// MarshalJSON encodes c in the format of the HTTP API: a set as an array, a map as
// nested objects, and a log as an array of entries. Set elements that are not valid
// UTF-8 go into "value_b64", and such map fields into "fields".
func (c Collected) MarshalJSON() ([]byte, error) {
	out := struct {
		keyJSON
		Type     string    `json:"type"`
		Value    any       `json:"value"`
		ValueB64 [][]byte  `json:"value_b64,omitempty"`
		Fields   []field   `json:"fields,omitempty"`
		Len      int       `json:"len"`
		Version  string    `json:"version"`
		Modified time.Time `json:"modified,omitzero"`
		Expires  time.Time `json:"expires,omitzero"`
		Next     string    `json:"next,omitempty"`
	}{
		keyJSON: keyOf(c.View.Key), Type: c.View.Type.String(), Len: c.View.Len, Version: c.View.Version.String(), Modified: c.View.Modified.UTC(),
		Expires: c.View.Expires.UTC(),
	}
	switch c.View.Type {
	case TypeMap:
		out.Value, out.Fields = nest(c.Elements)
	case TypeLog:
		out.Value = logJSON(c.Elements)
	default:
		texts := []string{}
		for _, e := range c.Elements {
			if utf8.ValidString(e.Path[0]) {
				texts = append(texts, e.Path[0])
			} else {
				out.ValueB64 = append(out.ValueB64, []byte(e.Path[0]))
			}
		}
		out.Value = texts
	}
	if n := len(c.Elements); c.More && n > 0 {
		out.Next = c.Elements[n-1].Position.String()
	}
	return marshalPlain(out)
}

func logJSON(elements []Element) any {
	type entry struct {
		valueJSON
		Origin   string    `json:"origin"`
		Modified time.Time `json:"modified,omitzero"`
	}
	out := make([]entry, len(elements))
	for i, e := range elements {
		out[i] = entry{valueOf(e.Value), e.Origin, e.Modified.UTC()}
	}
	return out
}

// A field is a map field that cannot be represented in a JSON object of strings.
type field struct {
	pathJSON
	valueJSON
}

// nest builds nested JSON objects from the fields of a map. It returns the fields that
// cannot be represented that way separately.
func nest(elements []Element) (map[string]any, []field) {
	root := make(map[string]any)
	var others []field
	for _, e := range elements {
		p := pathOf(e.Path)
		if p.Path == nil || !utf8.Valid(e.Value) || !setField(root, p.Path, string(e.Value)) {
			others = append(others, field{p, valueOf(e.Value)})
		}
	}
	return root, others
}

// setField stores value at path in the nested objects, and reports whether it could. It
// fails if the path is already set, or if a prefix of the path holds a plain value.
// That can happen if the map changed between the reads of two pages.
func setField(object map[string]any, path []string, value string) bool {
	for _, f := range path[:len(path)-1] {
		if object[f] == nil {
			object[f] = make(map[string]any)
		}
		inner, ok := object[f].(map[string]any)
		if !ok {
			return false
		}
		object = inner
	}
	last := path[len(path)-1]
	if object[last] != nil {
		return false
	}
	object[last] = value
	return true
}
