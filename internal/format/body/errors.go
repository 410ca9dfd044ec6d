package body

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"strconv"
	"strings"

	"github.com/meshkv/meshkv/internal/base/oldmessage"
)

// This file adds locations (line, operation and field) to the errors of hand-written
// transactions and updates.

// An itemError is an error in one item of a JSON list.
type itemError struct {
	list string // JSON name of the list
	i    int    // zero-based index of the item
	err  error
}

func (e *itemError) Error() string { return itemName(e.list, e.i) + ": " + e.err.Error() }
func (e *itemError) Unwrap() error { return e.err }

// itemName names item i of a list for an error message, counting from 1, as in "then
// operation 2".
func itemName(list string, i int) string {
	switch list {
	case "then", "else":
		list += " operation"
	case "changes":
		list = "change"
	}
	return fmt.Sprintf("%s %d", list, i+1)
}

// withLine prefixes err with the line of text on which the invalid item starts. It
// returns err unchanged unless it wraps an itemError.
func withLine(text []byte, err error) error {
	var path []string
	var item *itemError
	for rest := err; errors.As(rest, &item); rest = item.err {
		if len(path) > 0 {
			path = append(path, "txn") // a list inside a list always belongs to a nested transaction
		}
		path = append(path, item.list, strconv.Itoa(item.i))
	}
	if len(path) == 0 {
		return err
	}
	for _, p := range jsonPositions(text) {
		if strings.Join(p.path, "/") == strings.Join(path, "/") {
			return fmt.Errorf("line %d, %w", lineAt(text, p.offset), err)
		}
	}
	return err
}

// A jsonPosition locates one value in a JSON document.
type jsonPosition struct {
	path   []string // field names and zero-based list indexes, from the root
	offset int64    // byte offset just after the first token of the value
}

// jsonPositions returns the position of every value in text, up to the first syntax
// error.
func jsonPositions(text []byte) (all []jsonPosition) {
	d := json.NewDecoder(bytes.NewReader(text))
	var walk func(path []string) bool
	walk = func(path []string) bool {
		t, err := d.Token()
		if err != nil {
			return false
		}
		all = append(all, jsonPosition{append([]string(nil), path...), d.InputOffset()})
		open, nested := t.(json.Delim)
		for i := 0; nested && d.More(); i++ {
			name := strconv.Itoa(i)
			if open == '{' {
				t, err := d.Token()
				if err != nil {
					return false
				}
				name, _ = t.(string)
			}
			if !walk(append(path, name)) {
				return false
			}
		}
		if nested {
			_, err = d.Token()
		}
		return err == nil
	}
	walk(nil)
	return all
}

func lineAt(text []byte, at int64) int {
	return 1 + bytes.Count(text[:min(max(at, 0), int64(len(text)))], []byte("\n"))
}

// Explain rewrites an error from encoding/json in terms of the JSON document instead of
// Go types. If text is nil, the result has no line number.
func Explain(text []byte, err error) error {
	var (
		wrong  *json.UnmarshalTypeError
		syntax *json.SyntaxError
	)
	line := func(at int64) string {
		if text == nil {
			return ""
		}
		return fmt.Sprintf("line %d, ", lineAt(text, at))
	}
	switch unknown, found := oldmessage.UnknownJSONField.After(err); {
	case found:
		where := ""
		if i := bytes.Index(text, []byte(unknown)); i >= 0 {
			where = line(int64(i))
		}
		return fmt.Errorf("%sunknown field %s", where, unknown)
	case errors.As(err, &syntax):
		return fmt.Errorf("%sinvalid JSON: %w", line(syntax.Offset), err)
	case errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, io.EOF):
		return errors.New("unexpected end of JSON input")
	case errors.As(err, &wrong):
		where := cmp.Or(wrong.Field, "the input")
		for _, p := range jsonPositions(text) {
			if strings.Join(p.path, ".") == wrong.Field {
				where = line(p.offset) + cmp.Or(describe(p.path), where)
				break
			}
		}
		if corrupt, ok := errors.AsType[base64.CorruptInputError](err); ok {
			return fmt.Errorf("%s: %w", where, corrupt)
		}
		return fmt.Errorf("%s is a JSON %s but must be %s", where, wrong.Value, expectedJSON(wrong.Type))
	}
	return err
}

// describe formats a path for an error message, as in "then operation 2, put.value".
func describe(path []string) string {
	var out, fields []string
	for i, name := range path {
		if n, err := strconv.Atoi(name); err == nil && i > 0 {
			out = append(out, itemName(path[i-1], n))
			fields = nil
			continue
		}
		fields = append(fields, name)
	}
	if len(fields) > 0 {
		out = append(out, strings.Join(fields, "."))
	}
	return strings.Join(out, ", ")
}

// expectedJSON describes the JSON values that can be decoded into type t.
func expectedJSON(t reflect.Type) string {
	if reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]()) {
		return "a string"
	}
	switch t.Kind() {
	case reflect.Pointer:
		return expectedJSON(t.Elem())
	case reflect.String:
		return "a string"
	case reflect.Bool:
		return "true or false"
	case reflect.Slice, reflect.Array:
		if t.Elem().Kind() == reflect.Uint8 {
			return "a base64 string"
		}
		return "a list"
	case reflect.Struct, reflect.Map:
		return "an object"
	}
	return "an integer in range"
}
