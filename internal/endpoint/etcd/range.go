package etcd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/unread"
	"github.com/meshkv/meshkv/internal/endpoint/strongkv"
)

// maxRestarts bounds how often a read starts again because its revision was compacted between two pages.
const maxRestarts = 3

// txnGetOf converts the range request r to a read of the keyspace. If r needs sorting
// or filtering, the read covers the whole range, because this package sorts and filters
// the result itself.
func txnGetOf(r *pb.RangeRequest) *client.TxnGet {
	get := &client.TxnGet{
		Key: string(r.Key), End: string(r.RangeEnd), Revision: uint64(max(r.Revision, 0)),
		KeysOnly: r.CountOnly || r.KeysOnly && r.SortTarget != pb.RangeRequest_VALUE,
	}
	switch {
	case r.CountOnly:
		get.Limit = 1
	case r.Limit <= 0 || filtered(r) || r.SortOrder == pb.RangeRequest_DESCEND || r.SortOrder == pb.RangeRequest_ASCEND && r.SortTarget != pb.RangeRequest_KEY:
	case r.SortTarget != pb.RangeRequest_KEY: // if the request has no sort order, etcd reads only the first Limit+1 keys and sorts those; do the same
		get.Limit = int(min(r.Limit, math.MaxInt32)) + 1
	default:
		get.Limit = int(min(r.Limit, math.MaxInt32))
	}
	get.Count = get.Limit > 0 && get.End != ""
	return get
}

// sortTargets maps etcd's sort targets to those of a client.TxnOrder.
var sortTargets = [...]client.CompareTarget{
	pb.RangeRequest_VERSION: client.TargetVersion, pb.RangeRequest_CREATE: client.TargetCreate,
	pb.RangeRequest_MOD: client.TargetMod, pb.RangeRequest_VALUE: client.TargetValue,
}

// orderedGetOf is like txnGetOf, but lets the keyspace filter, sort and limit the entries if
// that makes the result smaller. A transaction needs this, because its reply has a size
// limit and cannot be fetched in pages.
func orderedGetOf(r *pb.RangeRequest) *client.TxnGet {
	get := txnGetOf(r)
	negative := min(r.MinModRevision, r.MaxModRevision, r.MinCreateRevision, r.MaxCreateRevision) < 0
	if get.Limit > 0 || get.End == "" || negative || r.Limit <= 0 && !filtered(r) {
		return get
	}
	get.Limit, get.Count = int(min(max(r.Limit, 0), math.MaxInt32)), true
	get.Order = client.TxnOrder{
		By: sortTargets[r.SortTarget], Descending: r.SortOrder == pb.RangeRequest_DESCEND,
		MinMod: uint64(r.MinModRevision), MaxMod: uint64(r.MaxModRevision), MinCreate: uint64(r.MinCreateRevision), MaxCreate: uint64(r.MaxCreateRevision),
	}
	return get
}

// needsArranging reports whether r requires filtering, or an order other than ascending
// keys.
func needsArranging(r *pb.RangeRequest) bool {
	return filtered(r) || r.SortOrder == pb.RangeRequest_DESCEND || r.SortTarget != pb.RangeRequest_KEY
}

func filtered(r *pb.RangeRequest) bool {
	return r.MinModRevision != 0 || r.MaxModRevision != 0 || r.MinCreateRevision != 0 || r.MaxCreateRevision != 0
}

// rangeResponse filters, sorts and truncates the entries read for r. It leaves the
// header unset.
func rangeResponse(r *pb.RangeRequest, read *client.TxnOpResult) *pb.RangeResponse {
	out := &pb.RangeResponse{Count: int64(max(read.Count, uint64(len(read.Entries)))), More: read.More && !r.CountOnly}
	if r.CountOnly {
		return out
	}
	entries := read.Entries
	if needsArranging(r) {
		entries = arrange(r, entries)
		if r.Limit > 0 && int64(len(entries)) > r.Limit {
			entries, out.More = entries[:r.Limit], true
		}
	}
	out.Kvs = keyValues(entries)
	if r.KeysOnly {
		for _, kv := range out.Kvs {
			kv.Value = nil
		}
	}
	return out
}

func arrange(r *pb.RangeRequest, entries []client.StrongEntry) []client.StrongEntry {
	if filtered(r) {
		entries = slices.DeleteFunc(entries, func(e client.StrongEntry) bool {
			return !inBounds(e.Mod, r.MinModRevision, r.MaxModRevision) || !inBounds(e.Create, r.MinCreateRevision, r.MaxCreateRevision)
		})
	}
	var compare func(a, b client.StrongEntry) int
	switch r.SortTarget {
	case pb.RangeRequest_VERSION:
		compare = func(a, b client.StrongEntry) int { return cmp.Compare(a.Version, b.Version) }
	case pb.RangeRequest_CREATE:
		compare = func(a, b client.StrongEntry) int { return cmp.Compare(a.Create, b.Create) }
	case pb.RangeRequest_MOD:
		compare = func(a, b client.StrongEntry) int { return cmp.Compare(a.Mod, b.Mod) }
	case pb.RangeRequest_VALUE:
		compare = func(a, b client.StrongEntry) int { return bytes.Compare(a.Value, b.Value) }
	default:
		if r.SortOrder == pb.RangeRequest_DESCEND {
			slices.SortFunc(entries, func(a, b client.StrongEntry) int { return cmp.Compare(b.Key, a.Key) })
		}
		return entries
	}
	if r.SortOrder == pb.RangeRequest_DESCEND {
		ascending := compare
		compare = func(a, b client.StrongEntry) int { return ascending(b, a) }
	}
	slices.SortStableFunc(entries, compare)
	return entries
}

// inBounds reports whether lo <= revision <= hi. A zero bound is ignored.
func inBounds(revision uint64, lo, hi int64) bool {
	return (lo == 0 || int64(revision) >= lo) && (hi == 0 || int64(revision) <= hi)
}

// read executes the range read get, fetching all pages at the same revision. It also
// returns the keyspace's current revision. The caller must end the scan.
func (st *store) read(ctx context.Context, scan *unread.Scan, get *client.TxnGet, local bool) (read *client.TxnOpResult, revision uint64, err error) {
	for range maxRestarts {
		read, revision, err = st.readOnce(ctx, scan, get, local)
		if get.Revision != 0 || !errors.Is(err, client.ErrCompacted) && !errors.Is(err, client.ErrFutureRevision) {
			break
		}
		scan.End() // the pages are dropped
	}
	return read, revision, err
}

func (st *store) readOnce(ctx context.Context, scan *unread.Scan, get *client.TxnGet, local bool) (*client.TxnOpResult, uint64, error) {
	call := strongkv.Throttle(st.api.UnreadReplies(), scan, st.call)
	reply, err := call(ctx, &client.StrongCall{Kind: client.CallRange, Range: get, Local: local})
	if err != nil {
		return nil, 0, err
	}
	read, revision := &reply.Txn.Results[0], reply.Revision
	for page := *get; read.More && len(read.Entries) > 0; {
		if get.Limit > 0 {
			if page.Limit = get.Limit - len(read.Entries); page.Limit <= 0 {
				break
			}
		}
		page.Key, page.Count = read.Entries[len(read.Entries)-1].Key+"\x00", false
		page.Revision = cmp.Or(get.Revision, revision)
		reply, err := call(ctx, &client.StrongCall{Kind: client.CallRange, Range: &page, Local: local})
		if err != nil {
			return nil, 0, err
		}
		next := &reply.Txn.Results[0]
		read.Entries, read.More = append(read.Entries, next.Entries...), next.More
	}
	return read, revision, nil
}
