package strongkv

import (
	"cmp"
	"context"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/unread"
)

// A CallFunc executes a call on the keyspace, with one principal's permissions.
type CallFunc func(context.Context, *client.StrongCall) (client.StrongReply, error)

// Throttle wraps call for a read that keeps all its pages in memory. It adds each page to scan, and
// waits for [unread.Budget.AwaitTurn] before the next. It also applies [unread.Budget.CheckRead].
// The caller must end the scan.
func Throttle(budget *unread.Budget, scan *unread.Scan, call CallFunc) CallFunc {
	return func(ctx context.Context, c *client.StrongCall) (reply client.StrongReply, err error) {
		if err = budget.AwaitTurn(ctx, scan); err != nil {
			return reply, err
		}
		if reply, err = call(ctx, c); err != nil {
			return reply, err
		}
		entries := reply.Txn.Results[0].Entries
		for i := range entries {
			scan.Add(len(entries[i].Key) + len(entries[i].Value))
		}
		return reply, budget.CheckRead(scan.Size())
	}
}

// Scan reads all keys in span, and passes them to visit one page at a time. If local is set,
// the pages may come from the local replica. All pages show the same revision, which Scan
// returns: span.Revision, or the current revision if that is 0.
func Scan(ctx context.Context, call CallFunc, span client.TxnGet, local bool, visit func([]client.StrongEntry) error) (revision uint64, err error) {
	return ScanSkipping(ctx, call, span, local, func(*client.StrongEntry) string { return "" }, visit)
}

// ScanSkipping is like Scan, but passes the last entry of each page to skip. If that returns a prefix
// of the entry's key, the scan continues after all keys with the prefix. span.Limit is the size of the
// first page. Each further page is twice as large, because a page may cost a round trip to the leader.
func ScanSkipping(ctx context.Context, call CallFunc, span client.TxnGet, local bool, skip func(*client.StrongEntry) string, visit func([]client.StrongEntry) error) (revision uint64, err error) {
	for {
		reply, err := call(ctx, &client.StrongCall{Kind: client.CallRange, Range: &span, Local: local})
		if err != nil {
			return 0, err
		}
		page := &reply.Txn.Results[0]
		span.Revision = cmp.Or(span.Revision, reply.Revision)
		if err := visit(page.Entries); err != nil || !page.More || len(page.Entries) == 0 {
			return span.Revision, err
		}
		if span.Limit > 0 {
			span.Limit = 2 * len(page.Entries)
		}
		last := &page.Entries[len(page.Entries)-1]
		prefix := skip(last)
		if prefix == "" {
			span.Key = last.Key + "\x00"
			continue
		}
		span.Key = client.PrefixEnd(prefix)
		if unbounded := client.PrefixEnd(""); span.Key == unbounded || span.End != unbounded && span.Key >= span.End {
			return span.Revision, nil
		}
	}
}
