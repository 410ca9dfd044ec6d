package transfer

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
)

// strongContents yields the keys of a strong keyspace as encoded chunks, in the format of
// client.PackedContents.
func (j *backupJob) strongContents(ctx context.Context, s client.Strong, o *client.ListOptions) iter.Seq2[[]byte, error] {
	releasing := sync.OnceValues(func() ([]client.SessionID, error) {
		r, err := strongCall(ctx, j.node, s.Name(), &client.StrongCall{Kind: client.CallSessions, Spec: client.SessionSpec{Release: true}, Local: o.Local})
		if o.Local && isUnavailable(err) {
			err = nil // the keys of all sessions are then reported as skipped
		}
		return r.Sessions, err
	})
	return func(yield func([]byte, error) bool) {
		var (
			p      client.Portion
			packed []byte
		)
		for e, err := range j.strongEntries(ctx, s, o) {
			if err == nil && e.Session != 0 && e.LockIndex > 0 { // a Consul lock, whose key may outlive its session
				var ids []client.SessionID
				if ids, err = releasing(); slices.Contains(ids, e.Session) {
					e.Session = 0
				}
			}
			if err != nil {
				yield(nil, err)
				return
			}
			if c := backup.StrongChange(&e); !p.Add(c) {
				packed = p.AppendTo(packed[:0])
				if !yield(packed, nil) {
					return
				}
				p.Add(c)
			}
		}
		if !p.Empty() {
			yield(p.AppendTo(packed[:0]), nil)
		}
	}
}

// strongEntries yields all entries of a strong keyspace. The iteration ends after the first
// error.
func (j *backupJob) strongEntries(ctx context.Context, s client.Strong, o *client.ListOptions) iter.Seq2[client.StrongEntry, error] {
	return func(yield func(client.StrongEntry, error) bool) {
		for from := ""; ; {
			get := &client.TxnGet{Key: from, End: "\x00", Revision: o.Revision}
			r, err := strongCall(ctx, j.node, s.Name(), &client.StrongCall{Kind: client.CallRange, Range: get, Local: o.Local})
			switch {
			case from == "" && o.Local && isUnavailable(err):
				fmt.Fprintf(j.client.messages(), "warning: %s is saved without the flags and lock indexes of Consul clients, because only a listing is available\n", s.Name())
				fallthrough
			case from == "" && errors.Is(err, client.ErrBadRequest): // version 0.1 has neither CallRange nor metadata
				listedEntries(ctx, s, o, yield)
				return
			case err != nil:
				yield(client.StrongEntry{}, err)
				return
			}
			page := r.Txn.Results[0]
			for _, e := range page.Entries {
				if !yield(e, nil) {
					return
				}
				from = e.Key + "\x00"
			}
			if !page.More {
				return
			}
		}
	}
}

// listedEntries is like strongEntries, but uses List. It cannot report metadata, and reports a
// placeholder for the ID of a session.
func listedEntries(ctx context.Context, s client.Strong, o *client.ListOptions, yield func(client.StrongEntry, error) bool) {
	for e, err := range s.List(ctx, "", o) {
		out := client.StrongEntry{Key: e.Key, Value: e.Value}
		if e.Ephemeral {
			out.Session = 1
		}
		if !e.Expires.IsZero() {
			out.ExpiresMillis = e.Expires.UnixMilli()
		}
		if !yield(out, err) {
			return
		}
	}
}
