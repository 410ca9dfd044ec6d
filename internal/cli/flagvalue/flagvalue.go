// Package flagvalue adds the values of flags to listings and watch events, in which a node sends only
// their type.
//
// Each value is read separately, just after its entry. A value that cannot be read stays unknown, and
// is never an error, because the listing itself is complete without it.
package flagvalue

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"strconv"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
)

const (
	batchSize   = 64          // entries whose values are read concurrently
	readTimeout = time.Second // for one value
)

// An Entry is the entry of any key, with its value if it is a flag.
type Entry struct {
	client.Entry
	Enabled *bool // nil if the key is not a flag, or its value is unknown
}

func isFlag(t client.Type) bool { return t == client.TypeFlag || t == client.TypeInverseFlag }

// Unknown reports whether e is a flag whose value could not be read.
func (e Entry) Unknown() bool { return isFlag(e.Type) && e.Enabled == nil }

// Read returns e with its value. If the flag has changed since e was current, the value is unknown
// unless newer is true.
func Read(ctx context.Context, ks client.Keyspace, e client.Entry, newer bool) Entry {
	if !isFlag(e.Type) {
		return Entry{Entry: e}
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	v, err := ks.View(ctx, e.Key, nil)
	if current := newer || v.Version == e.Version; err != nil || !isFlag(v.Type) || !current {
		return Entry{Entry: e}
	}
	return Entry{e, &v.Enabled}
}

// List adds the values to a listing of ks, unless keysOnly is true. It stops reading values halfway to
// the deadline of ctx, so that the remaining keys can still be listed.
func List(ctx context.Context, ks client.Keyspace, entries iter.Seq2[client.Entry, error], keysOnly bool) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		reading := ctx
		if deadline, ok := ctx.Deadline(); ok {
			var cancel context.CancelFunc
			reading, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
			defer cancel()
		}
		var batch []Entry
		flush := func() bool {
			var reads sync.WaitGroup
			for i, e := range batch {
				if e.Unknown() && !keysOnly && reading.Err() == nil {
					reads.Go(func() { batch[i] = Read(reading, ks, e.Entry, true) })
				}
			}
			reads.Wait()
			for _, e := range batch {
				if !yield(e, nil) {
					return false
				}
			}
			batch = batch[:0]
			return true
		}
		for e, err := range entries {
			if err != nil {
				_ = flush() && yield(Entry{}, err)
				return
			}
			if batch = append(batch, Entry{Entry: e}); len(batch) == batchSize && !flush() {
				return
			}
		}
		flush()
	}
}

// Raw returns the value as -o raw prints it.
func (e Entry) Raw() string {
	if e.Enabled != nil {
		return strconv.FormatBool(*e.Enabled)
	}
	return string(e.Value)
}

// Row returns the entry to show in a table, in which a flag has a value such as "(flag) true".
func (e Entry) Row() client.Entry {
	if e.Enabled != nil {
		e.Value, e.Type = fmt.Appendf(nil, "(%v) %v", e.Type, *e.Enabled), client.TypeRegister
	}
	return e.Entry
}

// MarshalJSON adds the field "enabled" to the JSON of the entry.
func (e Entry) MarshalJSON() ([]byte, error) { return e.Extend(e.Entry).MarshalJSON() }

// Extend returns object, which must encode as a JSON object, with the field "enabled" if e has a value.
func (e Entry) Extend(object json.Marshaler) json.Marshaler {
	if e.Enabled == nil {
		return object
	}
	return extended{object, *e.Enabled}
}

type extended struct {
	object  json.Marshaler
	enabled bool
}

func (x extended) MarshalJSON() ([]byte, error) {
	text, err := x.object.MarshalJSON()
	if err != nil {
		return nil, err
	}
	return fmt.Appendf(text[:bytes.LastIndexByte(text, '}')], `,"enabled":%v}`, x.enabled), nil
}
