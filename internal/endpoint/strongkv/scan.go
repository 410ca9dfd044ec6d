package strongkv

import (
	"cmp"
	"context"

	"github.com/meshkv/meshkv/client"
)

// A CallFunc executes a call on the keyspace, with one principal's permissions.
type CallFunc func(context.Context, *client.StrongCall) (client.StrongReply, error)

// Scan reads all keys in span, and passes them to visit one page at a time. If local is set,
// the pages may come from the local replica. All pages show the same revision, which Scan
// returns: span.Revision, or the current revision if that is 0.
func Scan(ctx context.Context, call CallFunc, span client.TxnGet, local bool, visit func([]client.StrongEntry) error) (revision uint64, err error) {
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
		span.Key = page.Entries[len(page.Entries)-1].Key + "\x00"
	}
}
