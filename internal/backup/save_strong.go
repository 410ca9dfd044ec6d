package backup

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/base/fanout"
)

// concurrentProbes limits how many strong keyspaces are checked for a quorum at once. It
// equals the maximum number of keyspaces in one Raft group. If a group has lost its
// quorum, the checks of all its keyspaces can therefore time out together, instead of one
// after another.
const concurrentProbes = 64

// A strongSource is the result of probing a strong keyspace before its backup.
type strongSource struct {
	head Keyspace
	// hasPools is true if the keyspace's allocation pools can be listed. It is false if
	// the servers are too old to list pools, or if only a read-only replica is
	// reachable.
	hasPools bool
	err      error
}

// probeAll probes the strong keyspaces. The probes run concurrently, because a probe of
// a keyspace without a quorum blocks until it times out.
func (j *saveJob) probeAll(ctx context.Context, all []client.KeyspaceInfo) []strongSource {
	sources := make([]strongSource, len(all))
	work := fanout.New(concurrentProbes)
	for i, info := range all {
		if info.Mode == client.StrongMode {
			work.Go(func() { sources[i] = j.probe(ctx, &info) })
		}
	}
	work.Wait()
	return sources
}

// probe finds out whether a strong keyspace has a quorum, and reads its configuration.
func (j *saveJob) probe(ctx context.Context, info *client.KeyspaceInfo) (src strongSource) {
	src.head.Name = info.Name
	_, err := j.conn.StrongCall(ctx, info.Name, &client.StrongCall{Kind: client.CallStatus})
	src.head.Stale = j.opts.AllowStale && isUnavailable(err)
	if err != nil && !src.head.Stale {
		src.err = err
		return src
	}
	src.head.Mode = client.StrongMode
	group, err := j.conn.StrongInfo(ctx, info.Name)
	if err == nil {
		src.head.Group = group.Group
		src.head.Description, err = describe.ReadStrong(ctx, j.conn, info.Name, &group)
	}
	src.hasPools = src.head.Voters > 0 // a server has answered
	// With AllowStale, continue even if no server can report the keyspace's configuration. A
	// restore then uses the defaults.
	if !src.head.Stale {
		src.err = err
	}
	return src
}

func (j *saveJob) saveStrong(ctx context.Context, info *client.KeyspaceInfo, src *strongSource, saved *KeyspaceReport) error {
	if src.err != nil {
		return src.err
	}
	k := src.head
	s := j.conn.Strong(k.Name)
	if src.hasPools {
		r, err := j.conn.StrongCall(ctx, k.Name, &client.StrongCall{Kind: client.CallNextPool, Local: k.Stale})
		if err != nil && !errors.Is(err, client.ErrBadRequest) && !(k.Stale && isUnavailable(err)) {
			return err
		}
		k.Revision, k.HighWater, src.hasPools = r.Revision, uint64(r.Token), err == nil
	}
	o := client.ListOptions{Local: k.Stale}
	if !k.Stale {
		at, err := s.Txn(ctx, &client.Txn{})
		if err != nil {
			return err
		}
		k.Revision, o.Revision = at.Revision, at.Revision
	}
	if err := j.saveKeys(k, info, j.strongContents(ctx, s, &o)); err != nil {
		return err
	}
	saved.Stale, saved.PoolsUnknown = k.Stale, !src.hasPools
	// Unlike keys, allocation pools cannot be read at a past revision. Read them after
	// the keys, so that the backup includes every allocated block that a saved key may
	// refer to.
	if src.hasPools {
		if err := j.savePools(ctx, &k, saved); err != nil {
			return fmt.Errorf("save allocation pools: %w", err)
		}
	}
	j.strong = append(j.strong, k)
	return j.end(saved)
}

func (j *saveJob) savePools(ctx context.Context, k *Keyspace, saved *KeyspaceReport) error {
	counts, err := describe.Pools(ctx, j.conn, k.Name, k.Stale, j.out.Pool)
	saved.Pools, saved.Blocks = counts.Pools, counts.Blocks
	saved.Bound += counts.Bound
	return err
}

// strongContents yields the keys of a strong keyspace as encoded chunks, in the format of
// client.PackedContents.
func (j *saveJob) strongContents(ctx context.Context, s client.Strong, o *client.ListOptions) iter.Seq2[[]byte, error] {
	releasing := sync.OnceValues(func() ([]client.SessionID, error) {
		r, err := j.conn.StrongCall(ctx, s.Name(), &client.StrongCall{Kind: client.CallSessions, Spec: client.SessionSpec{Release: true}, Local: o.Local})
		if o.Local && isUnavailable(err) {
			err = nil // the keys of all lease sessions are then reported as skipped
		}
		return r.Sessions, err
	})
	return func(yield func([]byte, error) bool) {
		var (
			p      client.Portion
			packed []byte
		)
		for e, err := range j.strongEntries(ctx, s, o) {
			if err == nil && e.Session != 0 && e.LockIndex > 0 { // a Consul lock, whose key may outlive its lease session
				var ids []client.SessionID
				if ids, err = releasing(); slices.Contains(ids, e.Session) {
					e.Session = 0
				}
			}
			if err != nil {
				yield(nil, err)
				return
			}
			if c := bulk.StrongChange(&e); !p.Add(c) {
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
func (j *saveJob) strongEntries(ctx context.Context, s client.Strong, o *client.ListOptions) iter.Seq2[client.StrongEntry, error] {
	return func(yield func(client.StrongEntry, error) bool) {
		for from := ""; ; {
			get := &client.TxnGet{Key: from, End: "\x00", Revision: o.Revision}
			r, err := j.conn.StrongCall(ctx, s.Name(), &client.StrongCall{Kind: client.CallRange, Range: get, Local: o.Local})
			switch {
			case from == "" && o.Local && isUnavailable(err):
				j.conn.Notef("warning: %s is saved without the flags and lock indexes of Consul clients, because only a listing is available", s.Name())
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
// placeholder for the ID of a lease session.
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
