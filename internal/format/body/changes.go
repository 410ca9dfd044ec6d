package body

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
)

// A pathBody is the path of a set element or map field, given either as strings in
// "path" or as base64 in "path_b64".
type pathBody struct {
	Path    *[]string `json:"path"`
	PathB64 *[][]byte `json:"path_b64"`
}

func (b *pathBody) path() ([]string, error) {
	switch {
	case b.Path != nil && b.PathB64 != nil:
		return nil, fmt.Errorf("%w: path and path_b64 are mutually exclusive", client.ErrBadRequest)
	case b.PathB64 != nil:
		return toStrings(*b.PathB64), nil
	case b.Path == nil:
		return nil, nil
	}
	return *b.Path, checkTexts("path", *b.Path)
}

func toStrings(b64 [][]byte) []string {
	out := make([]string, len(b64))
	for i, b := range b64 {
		out[i] = string(b)
	}
	return out
}

// A listBody is a JSON list that also accepts a single value in place of a list of one.
type listBody[T any] []T

// UnmarshalJSON implements json.Unmarshaler.
func (l *listBody[T]) UnmarshalJSON(b []byte) error {
	if len(b) == 0 || b[0] != '[' {
		b = slices.Concat([]byte("["), b, []byte("]"))
	}
	err := json.Unmarshal(b, (*[]T)(l))
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		wrong.Field = "an element" // encoding/json does not add the name of the list
	}
	return err
}

// checkTexts returns an error if a string in list was not valid UTF-8. name is the JSON
// field, for the error message.
func checkTexts(name string, list []string) error {
	for i := range list {
		if _, err := (Text{Text: &list[i]}).Bytes(name); err != nil {
			return err
		}
	}
	return nil
}

// A Lifetime holds the request's TTL and ephemeral parameters, which apply to every
// element or field that it adds.
type Lifetime struct {
	TTL       time.Duration
	Ephemeral bool
}

// Changes is implemented by the request bodies that modify a single key: Counter, Set,
// Map, Flag, Log and Bounded.
type Changes interface {
	Changes(key string, l Lifetime) ([]client.Change, error)
}

// A Counter is the body of a request that modifies a counter.
type Counter struct {
	Add   *Integer `json:"add"`
	Reset bool     `json:"reset"`
}

// CounterShape is an example of a Counter, for error messages.
const CounterShape = `{"add":5} or {"reset":true}`

func (b *Counter) Changes(key string, _ Lifetime) ([]client.Change, error) {
	switch {
	case b.Add != nil && !b.Reset:
		return []client.Change{{Verb: client.VerbCounterAdd, Key: key, N: int64(*b.Add)}}, nil
	case b.Add == nil && b.Reset:
		return []client.Change{{Verb: client.VerbCounterReset, Key: key}}, nil
	}
	return nil, errShape(CounterShape)
}

func errShape(shape string) error {
	return fmt.Errorf("%w: the body must be %s", client.ErrBadRequest, shape)
}

// A Set is the body of a request that modifies a set.
type Set struct {
	Add       listBody[string] `json:"add"`
	AddB64    listBody[[]byte] `json:"add_b64"`
	Remove    listBody[string] `json:"remove"`
	RemoveB64 listBody[[]byte] `json:"remove_b64"`
}

// SetShape is an example of a Set, for error messages.
const SetShape = `{"add":["a"],"remove":["b"]}`

// Changes returns the removals before the additions, so an element listed in both ends
// up in the set.
func (b *Set) Changes(key string, l Lifetime) (out []client.Change, err error) {
	if err := cmp.Or(checkTexts("add", b.Add), checkTexts("remove", b.Remove)); err != nil {
		return nil, err
	}
	for _, e := range append(b.Remove, toStrings(b.RemoveB64)...) {
		out = append(out, client.Change{Verb: client.VerbSetRemove, Key: key, Path: []string{e}})
	}
	for _, e := range append(b.Add, toStrings(b.AddB64)...) {
		out = append(out, client.Change{Verb: client.VerbSetAdd, Key: key, Path: []string{e}, TTL: l.TTL, Ephemeral: l.Ephemeral})
	}
	if len(out) == 0 {
		return nil, errShape(SetShape)
	}
	return out, nil
}

// A Map is the body of a request that modifies a map.
type Map struct {
	Put       map[string]json.RawMessage `json:"put"`
	Fields    []fieldBody                `json:"fields"`
	Remove    listBody[listBody[string]] `json:"remove"`
	RemoveB64 listBody[listBody[[]byte]] `json:"remove_b64"`
}

type fieldBody struct {
	pathBody
	Value    *string `json:"value"`
	ValueB64 *[]byte `json:"value_b64"`
}

// MapShape is an example of a Map, for error messages.
const MapShape = `{"put":{"field":"text","nested":{"field":"text"}},"remove":["field",["nested","field"]]}`

// Changes returns the removals before the puts, so a field listed in both ends up in
// the map.
func (b *Map) Changes(key string, l Lifetime) (out []client.Change, err error) {
	remove := func(path []string) {
		out = append(out, client.Change{Verb: client.VerbMapRemove, Key: key, Path: path})
	}
	for _, path := range b.Remove {
		if err := checkTexts("remove", path); err != nil {
			return nil, err
		}
		remove(path)
	}
	for _, path := range b.RemoveB64 {
		remove(toStrings(path))
	}
	put := func(path []string, value []byte) {
		out = append(out, client.Change{Verb: client.VerbMapPut, Key: key, Path: path, Value: value, TTL: l.TTL, Ephemeral: l.Ephemeral})
	}
	if err := putNested(nil, b.Put, put); err != nil {
		return nil, err
	}
	for i := range b.Fields {
		f := &b.Fields[i]
		path, perr := f.path()
		value, verr := Text{f.Value, f.ValueB64}.Bytes("value")
		if err := cmp.Or(perr, verr); err != nil {
			return nil, err
		}
		put(path, value)
	}
	if len(out) == 0 {
		return nil, errShape(MapShape)
	}
	return out, nil
}

// putNested calls put for every string in a nested JSON object, in order of field
// names. path is the path of the object itself.
func putNested(path []string, object map[string]json.RawMessage, put func([]string, []byte)) error {
	if len(path) >= client.MaxFields {
		return client.CheckFields(append(path, "x"))
	}
	for _, name := range slices.Sorted(maps.Keys(object)) {
		if err := checkTexts("path", []string{name}); err != nil {
			return err
		}
		at := append(slices.Clip(path), name)
		var text *string
		if err := json.Unmarshal(object[name], &text); err == nil && text != nil {
			value, err := Text{Text: text}.Bytes("value")
			if err != nil {
				return err
			}
			put(at, value)
			continue
		}
		var inner map[string]json.RawMessage
		if err := json.Unmarshal(object[name], &inner); err != nil || len(inner) == 0 {
			return fmt.Errorf("%w: a field's value must be a string or an object of fields; pass binary values in \"fields\":[{\"path\":[…],\"value_b64\":…}]", client.ErrBadRequest)
		}
		if err := putNested(at, inner, put); err != nil {
			return err
		}
	}
	return nil
}

// A Flag is the body of a request that modifies a flag or an inverse flag.
type Flag struct {
	Enable  *bool `json:"enable"`
	Inverse bool  `json:"inverse"`
}

// FlagShape is an example of a Flag, for error messages.
const FlagShape = `{"enable":true}, with "inverse":true for an inverse flag`

func (b *Flag) Changes(key string, _ Lifetime) ([]client.Change, error) {
	if b.Enable == nil {
		return nil, errShape(FlagShape)
	}
	return []client.Change{{Verb: client.FlagVerb(b.Inverse, *b.Enable), Key: key}}, nil
}

// A Log is the body of a request that appends to a log or sets its capacity.
type Log struct {
	Append    listBody[string] `json:"append"`
	AppendB64 listBody[[]byte] `json:"append_b64"`
	Cap       int64            `json:"cap"`
}

// LogShape is an example of a Log, for error messages.
const LogShape = `{"append":["text"]}, {"append_b64":["dGV4dA=="]} or {"cap":100}`

func (b *Log) Changes(key string, _ Lifetime) (out []client.Change, err error) {
	if b.Append != nil && b.AppendB64 != nil {
		return nil, fmt.Errorf("%w: append and append_b64 are mutually exclusive, because their relative order would be undefined", client.ErrBadRequest)
	}
	if err := checkTexts("append", b.Append); err != nil {
		return nil, err
	}
	if b.Cap != 0 {
		out = append(out, client.Change{Verb: client.VerbLogCap, Key: key, N: b.Cap})
	}
	for _, e := range b.Append {
		out = append(out, client.Change{Verb: client.VerbLogAppend, Key: key, Value: []byte(e)})
	}
	for _, e := range b.AppendB64 {
		out = append(out, client.Change{Verb: client.VerbLogAppend, Key: key, Value: e})
	}
	if len(out) == 0 {
		return nil, errShape(LogShape)
	}
	return out, nil
}

// A Bounded is the body of a request that modifies a bounded counter. Exactly one field
// must be set.
type Bounded struct {
	Create *struct {
		Bound Integer `json:"bound"`
		Value Integer `json:"value"`
	} `json:"create"`
	Add      *Integer `json:"add"`
	Transfer *struct {
		To string  `json:"to"`
		N  Integer `json:"n"`
	} `json:"transfer"`
}

// BoundedShape is an example of a Bounded, for error messages.
const BoundedShape = `{"create":{"bound":0,"value":100}}, {"add":-5} or {"transfer":{"to":"NODE","n":10}}`

func (b *Bounded) Changes(key string, _ Lifetime) (out []client.Change, err error) {
	if b.Create != nil {
		out = append(out, client.Change{Verb: client.VerbBoundedCreate, Key: key, Bound: int64(b.Create.Bound), N: int64(b.Create.Value)})
	}
	if b.Add != nil {
		out = append(out, client.Change{Verb: client.VerbBoundedAdd, Key: key, N: int64(*b.Add)})
	}
	if b.Transfer != nil {
		out = append(out, client.Change{Verb: client.VerbBoundedTransfer, Key: key, To: b.Transfer.To, N: int64(b.Transfer.N)})
	}
	if len(out) != 1 {
		return nil, errShape(BoundedShape)
	}
	return out, nil
}

// An Update is the body of a request with an ordered batch of changes, to any keys of
// any types.
type Update struct {
	Batch []changeBody `json:"changes"`
}

// UpdateShape is an example of an Update, for error messages.
const UpdateShape = `{"changes":[{"verb":"counter-add","key":"a","n":1},{"verb":"set-add","key":"b","path":["element"]},…]}`

type changeBody struct {
	Verb   string  `json:"verb"`
	Key    *string `json:"key"`
	KeyB64 *[]byte `json:"key_b64"`
	fieldBody
	N         int64    `json:"n"`
	Bound     int64    `json:"bound"`
	To        string   `json:"to"`
	TTL       Duration `json:"ttl"`
	Ephemeral bool     `json:"ephemeral"`
}

// Changes converts the batch. An error identifies the invalid item.
func (b *Update) Changes() ([]client.Change, error) {
	out := make([]client.Change, len(b.Batch))
	for i := range b.Batch {
		c, err := b.Batch[i].change()
		if err != nil {
			return nil, &itemError{"changes", i, err}
		}
		out[i] = c
	}
	return out, nil
}

func (b *changeBody) change() (client.Change, error) {
	verb, verberr := client.ParseVerb(b.Verb)
	key, kerr := Text{b.Key, b.KeyB64}.Bytes("key")
	path, perr := b.path()
	value, verr := Text{b.Value, b.ValueB64}.Bytes("value")
	return client.Change{
		Verb: verb, Key: string(key), Path: path, Value: value, N: b.N, Bound: b.Bound, To: b.To, TTL: time.Duration(b.TTL), Ephemeral: b.Ephemeral,
	}, cmp.Or(verberr, kerr, perr, verr)
}

// ParseUpdate parses a hand-written Update. See [ParseTxn] for its errors and memory
// use.
func ParseUpdate(text []byte) ([]client.Change, error) {
	var body Update
	if err := parseJSON(text, &body); err != nil {
		return nil, fmt.Errorf("%w: an update must be %s: %w", client.ErrBadRequest, UpdateShape, err)
	}
	changes, err := body.Changes()
	return changes, withLine(text, err)
}
