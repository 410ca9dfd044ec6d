package kvfile

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// members holds the fields of a JSON object, keyed by normalized name.
type members map[string]json.RawMessage

// parseMembers splits a valid JSON value into its fields. It reports a duplicate name, but still returns all fields.
func parseMembers(raw json.RawMessage) (m members, duplicate error) {
	d := json.NewDecoder(bytes.NewReader(raw))
	if open, _ := d.Token(); open != json.Delim('{') {
		return nil, errors.New(`expected an object such as {"key":"a","value":"1"}`)
	}
	m = make(members)
	for d.More() {
		token, _ := d.Token()
		name, _ := token.(string)
		name = normalizeNames([]string{name})[0]
		var value json.RawMessage
		if err := d.Decode(&value); err != nil {
			return nil, err
		}
		if m.has(name) {
			duplicate = fmt.Errorf("the field %.60q appears twice; remove one", name)
		}
		m[name] = value
	}
	return m, duplicate
}

// has reports whether any of the fields is present.
func (m members) has(names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return m[name] != nil })
}

// isSet reports whether a field is present and neither null nor the empty string.
func (m members) isSet(name string) bool {
	return m.has(name) && string(m[name]) != "null" && string(m[name]) != `""`
}

func (m members) resemblesRecord() bool {
	return m.has("key", "key_b64", "value", "value_b64") || m.isExportLine()
}

// isExportLine recognizes the header, the changes and the trailer of "meshkv export".
func (m members) isExportLine() bool {
	return m.has("verb") && m.has("key", "key_b64") ||
		bytes.HasPrefix(m["format"], []byte(`"meshkv-export/`)) ||
		len(m) == 1 && bytes.Contains(m["end"], []byte(`"sha256"`))
}

// A recordReader converts the objects of a JSON file that has one object per key.
type recordReader struct {
	*reader
	consul, listed int // number of records from "consul kv export" and from "meshkv ls -o json"
	total          int
	ephemeral      tally
	skipped        []string // names of fields that --columns does not list, up to maxSkippedNames
}

const maxSkippedNames = 20

func (r *recordReader) read(raw json.RawMessage, line int) error {
	m, err := parseMembers(raw)
	if err != nil {
		return atLine(line, err)
	}
	var rec Record
	r.total++
	switch {
	case r.Columns != nil:
		rec, err = r.selected(m)
	case m.isExportLine():
		rec.Export, err = valueOf(raw)
	case m.has("flags"):
		r.consul++
		rec, err = m.encodedRecord(`"consul kv export"`)
		if err == nil && json.Unmarshal(m["flags"], &rec.Flags) != nil {
			err = errors.New(`the object looks like the output of "consul kv export", but its flags are not an unsigned 64-bit integer; correct them, or pass --columns key,value to skip them`)
		}
	case m.has("version") && m.has("modified"):
		r.listed++
		if string(m["ephemeral"]) == "true" {
			r.ephemeral.add(line)
			return nil
		}
		if m.isSet("type") && string(m["type"]) != `"register"` {
			return atLine(line, fmt.Errorf(`"meshkv ls" does not print the contents of a key of type %.30s; use "meshkv export" instead`, m["type"]))
		}
		rec, err = m.encodedRecord(`"meshkv ls -o json"`)
	default:
		rec, err = m.plainRecord()
	}
	// "consul kv export" and "meshkv ls -o json" encode values in base64. If a file
	// mixes their records with plain objects, it is unclear whether the plain values
	// are base64 too.
	if err == nil && (r.consul > 0 && r.consul < r.total || r.listed > 0 && r.listed < r.total) {
		err = errors.New(`the file mixes plain values with base64 values from "consul kv export" or "meshkv ls -o json"; import the two kinds separately`)
	}
	if err != nil {
		return atLine(line, err)
	}
	rec.Line = line
	return r.emit(rec)
}

func (r *recordReader) addNotes() {
	if r.consul > 0 {
		r.notef(`reading the output of "consul kv export": values are decoded from base64`)
	}
	if r.listed > 0 {
		r.notef(`reading the output of "meshkv ls -o json": values are decoded from base64`)
	}
	if len(r.skipped) > 0 {
		r.notef("skipped fields: %s", strings.Join(r.skipped, ", "))
	}
	r.noteTally(r.ephemeral, "skipped a key that is bound to a node or a session")
}

// selected reads the fields that --columns names.
func (r *recordReader) selected(m members) (Record, error) {
	names := r.columnNames()
	for _, name := range slices.Sorted(maps.Keys(m)) {
		if quoted := strconv.Quote(name); !slices.Contains(names, name) && !slices.Contains(r.skipped, quoted) && len(r.skipped) < maxSkippedNames {
			r.skipped = append(r.skipped, quoted)
		}
	}
	picked := make(members)
	for i, name := range names {
		if i < 2 && !m.has(name) {
			return Record{}, fmt.Errorf("the object has no field %q; add it, or correct --columns", name)
		}
		picked[Options{}.columnNames()[i]] = m[name]
	}
	return picked.plainRecord()
}

const recordHint = "select the key and value fields with --columns NAME,NAME, or pass --format object if the file is one object of keys"

// plainRecord reads {"key":"a","value":"1"}.
func (m members) plainRecord() (rec Record, err error) {
	for _, name := range slices.Sorted(maps.Keys(m)) {
		switch name {
		case "key", "key_b64", "value", "value_b64", "expires":
		case "ttl":
			return rec, errors.New(`the field "ttl" is not supported; write the expiry time as "expires":"2030-01-31T12:00:00Z"`)
		default:
			return rec, fmt.Errorf("unknown field %.60q; %s", name, recordHint)
		}
	}
	if rec, err = m.keyAndExpiry(); err == nil {
		rec.Value, err = m.bytes("value")
	}
	return rec, err
}

// encodedRecord reads an object from a program that encodes values in base64 and may omit empty ones.
func (m members) encodedRecord(program string) (Record, error) {
	rec, err := m.keyAndExpiry()
	if err == nil && m.isSet("value") {
		if rec.Value, err = decodeBase64(m["value"]); err != nil {
			err = fmt.Errorf("the object looks like the output of %s, but its value is not base64; pass --columns key,value to read values as text", program)
		}
	}
	return rec, err
}

func (m members) keyAndExpiry() (rec Record, err error) {
	key, err := m.bytes("key")
	if err != nil {
		return rec, err
	}
	if raw := m["key"]; raw != nil && (raw[0] == '{' || raw[0] == '[') {
		return rec, errors.New(`the field "key" is nested; use a string`)
	}
	rec.Key = string(key)
	if m.isSet("expires") {
		text, err := valueOf(m["expires"])
		if err != nil {
			return rec, err
		}
		rec.Expires, err = parseTime(string(text))
		return rec, err
	}
	return rec, nil
}

// bytes reads a field that is given either as NAME or as NAME_b64.
func (m members) bytes(name string) ([]byte, error) {
	encoded := name + "_b64"
	switch {
	case m.isSet(name) && m.isSet(encoded):
		return nil, fmt.Errorf("the object has both %q and %q; remove one", name, encoded)
	case m.isSet(encoded), m.has(encoded) && !m.has(name):
		b, err := decodeBase64(m[encoded])
		if err != nil {
			return nil, fmt.Errorf("the field %q is not base64; encode it, or use %q for text", encoded, name)
		}
		return b, nil
	case m.has(name):
		b, err := valueOf(m[name])
		if err != nil {
			return nil, fmt.Errorf("field %q: %w", name, err)
		}
		return b, nil
	}
	return nil, fmt.Errorf("the object has no %q; add it, or pass --format object if the file is one object of keys", name)
}

func decodeBase64(raw json.RawMessage) ([]byte, error) {
	var text string
	if raw[0] != '"' || json.Unmarshal(raw, &text) != nil {
		return nil, errors.New("the value is not a string")
	}
	return base64.StdEncoding.DecodeString(text)
}
