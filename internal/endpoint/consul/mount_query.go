package consul

import (
	"context"
	"errors"
	"hash/maphash"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/endpoint/strongkv"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/node/api"
)

// foreignIndexWait limits how long a query waits with an index that is higher than this agent's.
// Such an index comes from another agent, so the query may have missed a change. Returning at once
// would let a client behind a load balancer spin.
const foreignIndexWait = time.Second

// A mountedResult is the result of a query that touches mounts.
type mountedResult struct {
	entries  []client.StrongEntry
	index    uint64
	revision uint64 // of the strong keyspace; 0 if the query did not read it
	local    bool   // the result is as current as this agent's eventual keyspaces
}

// runMounted is like run, for a query that touches q.mounts.
func (q *keyQuery) runMounted() (mountedResult, error) {
	if q.wait == 0 || q.index == 0 {
		return q.readMounted()
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancelCause(q.ctx)
	defer cancel(nil)
	changed := make(chan struct{}, 1)
	for _, m := range q.mounts {
		for _, prefix := range watchedPrefixes(m, q.key) {
			w, err := q.server.watch(ctx, m.Keyspace, prefix)
			if err != nil {
				return mountedResult{}, err
			}
			wg.Go(func() {
				_ = drain(ctx, w, func() { wait.Notify(changed) }) // if the cause lasts, the next attempt reports it
				cancel(errReroute)
			})
		}
	}

	res, err := q.readMounted() // after the watches have started, so that no change is missed
	if err != nil || res.index > q.index {
		return res, err
	}
	if res.revision != 0 {
		feed := q.feed(res.revision)
		wg.Go(func() {
			for _, err := feed.Await(ctx, time.Time{}); err == nil; _, err = feed.Await(ctx, time.Time{}) {
				wait.Notify(changed)
			}
			cancel(errReroute)
		})
	}
	timeout := time.NewTimer(q.wait)
	defer timeout.Stop()
	if res.index < q.index {
		timeout.Reset(min(q.wait, foreignIndexWait))
	}
	for seen := res.index; err == nil && res.index == seen; res, err = q.readMounted() {
		q.scan.End() // res is dropped
		select {
		case <-changed:
		case <-timeout.C:
			return q.readMounted()
		case <-ctx.Done():
			return mountedResult{}, context.Cause(ctx)
		}
	}
	return res, err
}

// watchedPrefixes returns the parts of a mounted keyspace on which the Consul keys that start with
// key depend.
func watchedPrefixes(m consulmount.Mount, key string) []string {
	if inner := innerPrefix(m, key); inner != "" {
		return []string{inner, consulmount.Reserved}
	}
	return []string{""}
}

// innerPrefix translates a prefix of Consul keys that touches a mount to its keyspace.
func innerPrefix(m consulmount.Mount, prefix string) string {
	return prefix[min(len(m.Prefix), len(prefix)):]
}

// readMounted reads the keys that the client may see, from all keyspaces that have some.
func (q *keyQuery) readMounted() (res mountedResult, err error) {
	var others keyResult
	_, inside := q.mounts.of(q.key)
	if res.local = inside; !inside {
		if others, err = q.readOthers(); err != nil {
			return res, err
		}
		res.revision, res.local = others.revision, q.namesMount() && len(others.entries) == 0
	}
	var pairs []consulmount.Pair
	for _, m := range q.mounts {
		more, err := q.readMount(m, inside)
		if err != nil {
			return res, err
		}
		pairs = append(pairs, more...)
	}
	res.entries, res.index = q.number(pairs, others.entries)
	return res, nil
}

// namesMount reports whether the query lists a mount by its name without the slash, as Traefik does.
func (q *keyQuery) namesMount() bool {
	return slices.ContainsFunc(q.mounts, func(m consulmount.Mount) bool { return m.Prefix == q.key+"/" })
}

// readOthers reads the part of a listing that the strong keyspace has. A listing that names a mount
// needs no quorum, unless the agent's replica shows that this part has keys.
func (q *keyQuery) readOthers() (keyResult, error) {
	if !q.namesMount() {
		return q.read()
	}
	local, err := q.readStrong(true)
	switch {
	case errors.Is(err, strongkv.ErrQuorumTimeout), errors.Is(err, client.ErrNoQuorum), errors.Is(err, client.ErrUnavailable):
		return keyResult{}, nil // the agent has no replica yet, and no server answers
	case q.stale:
		return local, err
	case err != nil, len(local.entries) > 0:
		q.scan.End() // local is dropped
		return q.read()
	}
	if q.server.keyspace.Contact().HasLeader {
		if current, err := q.read(); err == nil {
			return current, nil
		}
	}
	return local, nil
}

// readMount reads the query's keys in one mount. The client needs the permission to read a key
// both in the strong keyspace and in the eventual one. If the query is inside the mount and the
// client may read nothing there, it is denied.
func (q *keyQuery) readMount(m consulmount.Mount, inside bool) (pairs []consulmount.Pair, err error) {
	var inner []string
	for _, span := range q.readableSpans() {
		if err := q.authorize(&client.StrongCall{Kind: client.CallRange, Range: &span}); err != nil {
			return nil, err
		}
		if touches(span.Key, q.prefix, m.Prefix) {
			inner = append(inner, narrow(innerPrefix(m, span.Key), q.api.ReadablePrefixes(m.Keyspace))...)
		}
	}
	if inner == nil && inside {
		inner = []string{innerPrefix(m, q.key)}
	}

	ks := client.NewKeyspace(mountReader{q.api, q}, m.Keyspace)
	add := func(e *client.Entry) {
		if p, ok := m.Pair(e); ok && e.Type == client.TypeRegister && strings.HasPrefix(p.Key, q.key) {
			pairs = append(pairs, p)
		}
	}
	if q.prefix {
		for _, prefix := range inner {
			for e, err := range ks.List(q.ctx, prefix, &client.ListOptions{KeysOnly: q.keysOnly, Seen: m.Copied}) {
				if err != nil {
					return nil, err
				}
				add(&e)
			}
		}
	} else if m.Check(&consulmount.Pair{Key: q.key}) == nil { // otherwise the key cannot exist
		e, err := ks.Get(q.ctx, m.Stored(q.key), &client.GetOptions{After: m.Copied})
		if err == nil {
			add(&e)
		} else if !errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrWrongType) {
			return nil, err
		}
	}
	if q.keysOnly || len(pairs) == 0 {
		return pairs, nil
	}
	unchecked, err := q.server.node.Lookup(m.Keyspace) // the flags are stored outside the client's prefixes
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(q.ctx, moveTimeout)
	defer cancel()
	return pairs, m.ReadFlags(ctx, unchecked, pairs)
}

// A mountReader is the client.Caller through which a query reads a mounted keyspace.
type mountReader struct {
	*api.Server // with the client's permissions
	query       *keyQuery
}

// Call limits each call to moveTimeout, which excludes the wait for the scan's turn. A local replica
// shares its values with the reply, so its readers never wait for reads that depend on other nodes.
func (r mountReader) Call(ctx context.Context, c *client.Call) (client.Reply, error) {
	scan := &r.query.scan
	if scan.NeedsTurn() && forwards(r.query.server.node.API(), c.Keyspace) {
		if err := r.UnreadReplies().AwaitTurn(ctx, scan); err != nil {
			return client.Reply{}, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, moveTimeout)
	defer cancel()
	reply, err := r.Server.Call(ctx, c)
	if err != nil {
		return reply, err
	}
	for i := range reply.Entries {
		scan.Add(len(reply.Entries[i].Key) + len(reply.Entries[i].Value))
	}
	return reply, r.UnreadReplies().CheckRead(scan.Size())
}

// forwards reports whether the node reads an eventual keyspace from other nodes.
func forwards(node client.Caller, keyspace string) bool {
	_, err := node.Call(op.NonBlocking, &client.Call{Op: client.OpGet, Keyspace: keyspace, Key: "-"})
	return err == op.ErrWouldBlock
}

// number merges the keys of the mounts with those of the strong keyspace, and returns the index of
// the result. The index of one key is its ModifyIndex.
func (q *keyQuery) number(pairs []consulmount.Pair, others []client.StrongEntry) (entries []client.StrongEntry, index uint64) {
	x := q.server.indexes
	type contents struct {
		key, value   string
		flags, index uint64
		version      client.Version
	}
	var list observation
	var keys []observation
	if q.prefix {
		type listing struct {
			prefix, client string
			keysOnly       bool
		}
		list.subject = maphash.Comparable(x.seed, listing{q.key, q.api.Identity(), q.keysOnly})
	} else if len(pairs) == 0 {
		keys = append(keys, observation{subject: maphash.String(x.seed, q.key)})
	}
	for _, p := range pairs {
		hash := maphash.Comparable(x.seed, contents{key: p.Key, value: string(p.Value), flags: p.Flags, version: p.Version})
		if q.prefix {
			list.contents += hash
		}
		if !q.keysOnly {
			keys = append(keys, observation{maphash.String(x.seed, p.Key), hash})
		}
	}
	for _, e := range others {
		list.contents += maphash.Comparable(x.seed, contents{key: e.Key, index: e.Mod})
	}
	index, ofKeys := x.assign(list, keys)
	if !q.prefix {
		index = ofKeys[0]
	}

	entries = others
	for i, p := range pairs {
		e := client.StrongEntry{Key: p.Key, Value: p.Value, Flags: p.Flags}
		if !q.keysOnly {
			e.Create, e.Mod = ofKeys[i], ofKeys[i]
		}
		entries = append(entries, e)
	}
	slices.SortFunc(entries, func(a, b client.StrongEntry) int { return strings.Compare(a.Key, b.Key) })
	return entries, index
}
