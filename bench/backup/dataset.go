package main

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"os"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/backup/describe"
)

const keyspace = "bench"

// compare checks that two backup files have the same contents from the benchmark
// keyspace onward. Their headers always differ.
func compare(left, right string) error {
	a, err := os.ReadFile(left)
	if err != nil {
		return err
	}
	b, err := os.ReadFile(right)
	if err != nil {
		return err
	}
	const begin = `{"name":"` + keyspace + `"`
	a, b = a[max(bytes.Index(a, []byte(begin)), 0):], b[max(bytes.Index(b, []byte(begin)), 0):]
	if !bytes.Equal(a, b) {
		return fmt.Errorf("the restored cluster's contents differ from the backup")
	}
	fmt.Printf("the restored cluster has the same keys, values, types and expiries, %d MiB\n", len(a)>>20)
	return nil
}

// generate writes a backup file of registers with 100-byte values, one in ten with an
// expiry time, plus a few keys of other types.
func generate(name string, keys int) error {
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	w, err := backup.NewWriter(f, backup.Head{At: time.Now()})
	if err == nil {
		err = w.Begin(backup.Keyspace{Name: keyspace, Description: describe.Description{Mode: "eventual"}})
	}
	var p client.Portion
	for c := range changes(keys) {
		if !p.Add(c) {
			err = errors.Join(err, w.Changes(p.Take()))
			p.Add(c)
		}
	}
	err = errors.Join(err, w.Changes(p.Take()))
	_, eerr := w.End()
	return errors.Join(err, eerr, w.Close(), f.Close())
}

func changes(keys int) iter.Seq[client.Change] {
	expires := time.Now().Add(24 * time.Hour).Truncate(time.Millisecond)
	return func(yield func(client.Change) bool) {
		for i := range keys {
			c := client.Change{Verb: client.VerbPut, Key: keyOf(i), Value: value(i)}
			if i%10 == 0 {
				c.Expires = expires.Add(time.Duration(i) * time.Millisecond)
			}
			switch i % 1000 {
			case 1:
				c = client.Change{Verb: client.VerbCounterAdd, Key: c.Key, N: int64(i)}
			case 2:
				c = client.Change{Verb: client.VerbSetAdd, Key: c.Key, Path: []string{"element"}}
			case 3:
				c = client.Change{Verb: client.VerbMapPut, Key: c.Key, Path: []string{"a", "b"}, Value: c.Value}
			}
			if !yield(c) {
				return
			}
		}
	}
}

func keyOf(i int) string { return fmt.Sprintf("host-%04d/item-%07d", i/500, i) }

func value(i int) []byte { return bytes.Repeat(fmt.Appendf(nil, "%010d", i), 10) }
