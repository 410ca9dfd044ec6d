package body

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/meshkv/meshkv/client"
)

// A Txn is the body of a transaction request. Keys and values are strings, or base64 in
// the fields whose names end in _b64.
type Txn struct {
	Compare []compareBody `json:"compare"`
	Then    []opBody      `json:"then"`
	Else    []opBody      `json:"else"`
}

// TxnShape is an outline of a Txn, for error messages.
const TxnShape = `{"compare":[…],"then":[…],"else":[…]}`

// A spanBody selects a single key, the range from key to end, or all keys with a
// prefix.
type spanBody struct {
	Key       *string `json:"key"`
	KeyB64    *[]byte `json:"key_b64"`
	End       *string `json:"end"`
	EndB64    *[]byte `json:"end_b64"`
	Prefix    *string `json:"prefix"`
	PrefixB64 *[]byte `json:"prefix_b64"`
}

type compareBody struct {
	spanBody
	Target   string          `json:"target"`
	Op       string          `json:"op"`
	Value    json.RawMessage `json:"value"`
	ValueB64 *[]byte         `json:"value_b64"`
}

type opBody struct {
	Put    *putBody  `json:"put"`
	Delete *spanBody `json:"delete"`
	Get    *getBody  `json:"get"`
	Txn    *Txn      `json:"txn"`
}

type putBody struct {
	Key      *string `json:"key"`
	KeyB64   *[]byte `json:"key_b64"`
	Value    *string `json:"value"`
	ValueB64 *[]byte `json:"value_b64"`
	Session  Session `json:"session"`
}

type getBody struct {
	spanBody
	Revision uint64 `json:"revision"`
	Limit    int    `json:"limit"`
}

func (b *spanBody) span() (key, end string, err error) {
	k, kerr := Text{b.Key, b.KeyB64}.Bytes("key")
	e, eerr := Text{b.End, b.EndB64}.Bytes("end")
	p, perr := Text{b.Prefix, b.PrefixB64}.Bytes("prefix")
	switch err = cmp.Or(kerr, eerr, perr); {
	case err != nil || b.Prefix == nil && b.PrefixB64 == nil:
		return string(k), string(e), err
	case k != nil || e != nil:
		err = fmt.Errorf("%w: prefix cannot be combined with key or end", client.ErrBadRequest)
	}
	return string(p), client.PrefixEnd(string(p)), err
}

var targets = map[string]client.CompareTarget{
	"version": client.TargetVersion, "create": client.TargetCreate, "mod": client.TargetMod,
	"value": client.TargetValue, "lease": client.TargetLease, "token": client.TargetToken,
}

var relations = map[string]client.CompareRelation{"=": client.Equal, "!=": client.NotEqual, "<": client.Less, ">": client.Greater}

func (b *compareBody) compare() (out client.Compare, err error) {
	if out.Key, out.End, err = b.span(); err != nil {
		return out, err
	}
	var ok bool
	if out.Target, ok = targets[b.Target]; !ok {
		return out, fmt.Errorf("%w: target must be version, create, mod, value, lease or token", client.ErrBadRequest)
	}
	op := b.Op
	if op == "" {
		op = "="
	}
	if out.Relation, ok = relations[op]; !ok {
		return out, fmt.Errorf("%w: op must be =, !=, < or >", client.ErrBadRequest)
	}
	if out.Target == client.TargetValue {
		var text *string
		if b.Value != nil {
			if err := json.Unmarshal(b.Value, &text); err != nil {
				return out, fmt.Errorf("%w: the value to compare with must be a string, or be given as value_b64", client.ErrBadRequest)
			}
		}
		out.Value, err = Text{text, b.ValueB64}.Bytes("value")
		return out, err
	}
	digits := string(b.Value)
	if n := len(digits); n >= 2 && digits[0] == '"' {
		digits = digits[1 : n-1] // accept a quoted number: responses encode versions and session IDs as strings
	}
	if out.Number, err = strconv.ParseUint(digits, 10, 64); err != nil || b.ValueB64 != nil {
		return out, fmt.Errorf("%w: target %s must be compared with a number", client.ErrBadRequest, b.Target)
	}
	return out, nil
}

// Txn converts b to a client.Txn and validates it.
func (b *Txn) Txn() (*client.Txn, error) {
	t, err := b.txn(1)
	if err != nil {
		return nil, err
	}
	return t, t.Check()
}

func (b *Txn) txn(depth int) (*client.Txn, error) {
	if depth > client.MaxTxnDepth {
		return nil, fmt.Errorf("%w: transactions can be nested at most %d deep", client.ErrBadRequest, client.MaxTxnDepth)
	}
	t := &client.Txn{}
	for i := range b.Compare {
		c, err := b.Compare[i].compare()
		if err != nil {
			return nil, &itemError{"compare", i, err}
		}
		t.Compares = append(t.Compares, c)
	}
	for _, branch := range [...]struct {
		name string
		from []opBody
		to   *[]client.TxnOp
	}{{"then", b.Then, &t.Then}, {"else", b.Else, &t.Else}} {
		for i := range branch.from {
			op, err := branch.from[i].op(depth)
			if err != nil {
				return nil, &itemError{branch.name, i, err}
			}
			*branch.to = append(*branch.to, op)
		}
	}
	return t, nil
}

// op converts one operation. client.Txn.Check later verifies that exactly one of its
// fields is set.
func (b *opBody) op(depth int) (op client.TxnOp, err error) {
	if b.Put != nil {
		key, kerr := Text{b.Put.Key, b.Put.KeyB64}.Bytes("key")
		value, verr := Text{b.Put.Value, b.Put.ValueB64}.Bytes("value")
		if err := cmp.Or(kerr, verr); err != nil {
			return op, err
		}
		if b.Put.Value == nil && b.Put.ValueB64 == nil {
			return op, fmt.Errorf(`%w: the put has no value; use "value":"" for an empty one`, client.ErrBadRequest)
		}
		op.Put = &client.TxnPut{Key: string(key), Value: value, Session: client.SessionID(b.Put.Session)}
	}
	if b.Delete != nil {
		op.Delete = &client.TxnDelete{}
		if op.Delete.Key, op.Delete.End, err = b.Delete.span(); err != nil {
			return op, err
		}
	}
	if b.Get != nil {
		op.Get = &client.TxnGet{Revision: b.Get.Revision, Limit: b.Get.Limit}
		if op.Get.Key, op.Get.End, err = b.Get.span(); err != nil {
			return op, err
		}
	}
	if b.Txn != nil {
		op.Txn, err = b.Txn.txn(depth + 1)
	}
	return op, err
}

// ParseTxn parses a hand-written Txn. If text is invalid, the error matches
// client.ErrBadRequest and includes the line number. Parsing uses far more memory than
// the size of text, so do not use it for untrusted input.
func ParseTxn(text []byte) (*client.Txn, error) {
	var body Txn
	if err := parseJSON(text, &body); err != nil {
		return nil, fmt.Errorf("%w: a transaction must be %s: %w", client.ErrBadRequest, TxnShape, err)
	}
	txn, err := body.Txn()
	return txn, withLine(text, err)
}

// parseJSON decodes text, which must be exactly one JSON value without unknown fields,
// into v.
func parseJSON(text []byte, v any) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(v); err != nil {
		return Explain(text, err)
	}
	if _, err := d.Token(); err != io.EOF {
		return errors.New("there is more than one value in the JSON input")
	}
	return nil
}
