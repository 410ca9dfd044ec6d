// Package body decodes the JSON request bodies that the HTTP API and the CLI share:
// transactions ([Txn]), batches ([Update]) and changes to a single key ([Changes]).
//
// A field that holds bytes takes a UTF-8 string. Binary data is passed as base64 in a
// sibling field with the suffix _b64. Errors match client.ErrBadRequest and identify
// the invalid part of the input.
package body

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/meshkv/meshkv/client"
)

// A Text holds the two alternative JSON fields for a byte string: NAME as UTF-8 text
// and NAME_b64 as base64. An absent field is nil.
type Text struct {
	Text *string
	B64  *[]byte
}

// Bytes returns the content of the field that is set, or nil if neither is. name is the
// JSON name of the text field, for error messages.
func (t Text) Bytes(name string) ([]byte, error) {
	switch {
	case t.Text != nil && t.B64 != nil:
		return nil, fmt.Errorf("%w: %s and %s_b64 are mutually exclusive", client.ErrBadRequest, name, name)
	case t.B64 != nil:
		return *t.B64, nil
	case t.Text == nil:
		return nil, nil
	case !utf8.ValidString(*t.Text) || strings.ContainsRune(*t.Text, utf8.RuneError):
		// encoding/json replaces invalid UTF-8 with U+FFFD, which would silently
		// corrupt the stored value.
		return nil, fmt.Errorf("%w: %s is not UTF-8 text; pass binary data as %s_b64", client.ErrBadRequest, name, name)
	}
	return []byte(*t.Text), nil
}

// A Session is a lease session ID that is decoded from a JSON string or number.
type Session client.SessionID

// UnmarshalJSON implements json.Unmarshaler.
func (p *Session) UnmarshalJSON(b []byte) error {
	id, err := client.ParseSessionID(string(bytes.Trim(b, `"`)))
	if err != nil {
		return errors.New("invalid session; use the ID that was returned when the session was created")
	}
	*p = Session(id)
	return nil
}

// A Duration is decoded from a JSON string in the syntax of time.ParseDuration. It must
// not be negative.
type Duration time.Duration

// UnmarshalJSON implements json.Unmarshaler.
func (p *Duration) UnmarshalJSON(b []byte) error {
	var text string
	if err := json.Unmarshal(b, &text); err != nil {
		return errors.New("a duration must be a string such as \"10s\"")
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 {
		return fmt.Errorf("%q is not a duration such as \"10s\"", text)
	}
	*p = Duration(d)
	return nil
}
