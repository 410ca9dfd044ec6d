package consul

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"
)

// decodeJSON parses a JSON document into v. An empty document leaves v unchanged.
func decodeJSON(text []byte, v any) error {
	text = bytes.TrimPrefix(text, []byte("\ufeff"))
	if len(bytes.TrimSpace(text)) == 0 {
		return nil
	}
	err := json.Unmarshal(text, v)
	if syntax := new(json.SyntaxError); errors.As(err, &syntax) {
		return fmt.Errorf("line %d: %w; look for a missing comma or bracket, and for comments, trailing commas or single quotes, which JSON does not allow", 1+bytes.Count(text[:syntax.Offset], []byte("\n")), err)
	}
	return explainTypeError(err)
}

// explainTypeError rewrites an error about a JSON value of the wrong type, so that it
// names no Go type.
func explainTypeError(err error) error {
	wrong, ok := err.(*json.UnmarshalTypeError)
	if !ok {
		return err
	}
	if corrupt, ok := errors.AsType[base64.CorruptInputError](err); ok {
		return corrupt
	}
	want := "an integer"
	switch kind := wrong.Type.Kind(); {
	case kind == reflect.String:
		want = "a string"
	case kind == reflect.Bool:
		want = "true or false"
	case kind == reflect.Map, kind == reflect.Struct:
		want = "an object"
	case wrong.Type == reflect.TypeFor[[]byte]():
		want = "a string in base64"
	case kind == reflect.Slice:
		want = "an array"
	}
	return fmt.Errorf("expected %s, got %.40s", want, wrong.Value)
}

// fields maps the names of a JSON object's fields to their destinations. Names are in
// lower case and without underscores, because Consul accepts both EnableTagOverride and
// enable_tag_override. A destination is a pointer, an unsupported or an ignored.
type fields map[string]any

// fieldName returns the name under which fields has a key of a JSON object.
func fieldName(key string) string { return strings.ToLower(strings.ReplaceAll(key, "_", "")) }

// An unsupported is the destination of a field that Consul has and meshkv lacks. It
// advises the user what to do instead.
type unsupported string

// An ignored is the destination of a field that has no effect in meshkv. It adds a warning to a
// list unless the field is empty.
type ignored struct {
	warnings *[]string
	reason   string
}

// decode parses a JSON object. It rejects unknown and unsupported fields unless they are
// empty, because client libraries send such fields even if the user has not set them.
func (f fields) decode(object []byte) error {
	unknown, err := f.decodeKnown(object)
	if err == nil && len(unknown) > 0 {
		err = fmt.Errorf("unknown field %.60q; correct or remove it", unknown[0])
	}
	return err
}

// decodeKnown is like decode, but returns the names of unknown fields.
func (f fields) decodeKnown(object []byte) (unknown []string, err error) {
	var members map[string]json.RawMessage
	if err := json.Unmarshal(object, &members); err != nil {
		return nil, explainTypeError(err)
	}
	for _, name := range slices.Sorted(maps.Keys(members)) {
		value := members[name]
		switch to := f[fieldName(name)].(type) {
		case nil:
			if !isEmpty(value) {
				unknown = append(unknown, name)
			}
		case ignored:
			if !isEmpty(value) {
				*to.warnings = append(*to.warnings, fmt.Sprintf("ignored the field %q, because %s", name, to.reason))
			}
		case unsupported:
			if !isEmpty(value) {
				return nil, fmt.Errorf("meshkv does not support the field %q: %s", name, to)
			}
		default:
			if err := json.Unmarshal(value, to); err != nil {
				return nil, fmt.Errorf("%s: %w", name, explainTypeError(err))
			}
		}
	}
	return unknown, nil
}

// isEmpty reports whether a JSON value is null or the zero value of its type.
func isEmpty(value json.RawMessage) bool {
	switch string(bytes.Join(bytes.Fields(value), nil)) {
	case "null", `""`, "0", "false", "[]", "{}":
		return true
	}
	return false
}

// A duration is a time.Duration that JSON gives as a string such as "10s", or as a number
// of nanoseconds.
type duration time.Duration

// UnmarshalJSON implements json.Unmarshaler.
func (d *duration) UnmarshalJSON(value []byte) error {
	var text string
	if isEmpty(value) || json.Unmarshal(value, (*int64)(d)) == nil {
		return nil
	}
	if json.Unmarshal(value, &text) == nil {
		if parsed, err := time.ParseDuration(text); err == nil {
			*d = duration(parsed)
			return nil
		}
	}
	return fmt.Errorf(`expected a duration such as "10s", got %.40s`, value)
}
