package spacetest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/client/wire"
	"github.com/meshkv/meshkv/internal/testutil/strongtest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/node/strong"
)

const space = "k"

// call makes a StrongCall that must succeed.
func call(t *testing.T, k *strongtest.Keyspace, c client.StrongCall) client.StrongReply {
	t.Helper()
	r, err := k.StrongCall(t.Context(), space, &c)
	if err != nil {
		t.Fatalf("%+v: %v", c, err)
	}
	return r
}

func do(t *testing.T, k *strongtest.Keyspace, ops ...client.TxnOp) client.StrongReply {
	t.Helper()
	return call(t, k, client.StrongCall{Kind: client.CallTxn, Txn: &client.Txn{Then: ops}})
}

func put(key, value string) client.TxnOp {
	return client.TxnOp{Put: &client.TxnPut{Key: key, Value: []byte(value)}}
}

// A range that exceeds one reply is read in pages, all at the revision of the first.
func TestRangeInPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := strongtest.Open(t, space)
		big := strings.Repeat("x", 60<<10)
		const keys = 80
		for i := range keys {
			do(t, k, put(fmt.Sprintf("a/%03d", i), big))
		}
		do(t, k, put("b", "no"))
		var got []string
		get := client.TxnGet{Key: "a/", End: "a0", Count: true}
		for pages := 0; ; pages++ {
			r := call(t, k, client.StrongCall{Kind: client.CallRange, Range: &get})
			page := r.Txn.Results[0]
			if get.Revision == 0 {
				get.Revision = r.Revision
			}
			if want := uint64(keys - len(got)); page.Count != want {
				t.Fatalf("count %d, want %d", page.Count, want)
			}
			for _, e := range page.Entries {
				got = append(got, e.Key)
			}
			if !page.More {
				if pages == 0 {
					t.Fatal("the range fit in one page")
				}
				break
			}
			get.Key = got[len(got)-1] + "\x00"
			do(t, k, put("a/000x", "later"), put(fmt.Sprintf("a/zz%d", pages), "later"))
		}
		if len(got) != keys || !slices.IsSorted(got) {
			t.Fatalf("%d keys: %q", len(got), got)
		}
		if r := call(t, k, client.StrongCall{Kind: client.CallRange, Range: &client.TxnGet{Key: "a/", End: "a0", Limit: 3, KeysOnly: true}}); len(r.Txn.Results[0].Entries) != 3 ||
			!r.Txn.Results[0].More || r.Txn.Results[0].Entries[0].Value != nil {
			t.Fatalf("got %+v", r.Txn.Results[0])
		}
	})
}

// CallEvents returns complete transactions with their previous values, and the revision
// up to which the reply is complete.
func TestEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := strongtest.Open(t, space)
		first := do(t, k, put("a/1", "x"), put("a/2", "y")).Revision
		do(t, k, put("b", "elsewhere"))
		do(t, k, client.TxnOp{Delete: &client.TxnDelete{Key: "a/1"}})
		follow := client.StrongCall{Kind: client.CallEvents, Range: &client.TxnGet{Key: "a/", End: "a0"}, Revision: first}
		r := call(t, k, follow)
		if len(r.Changes) != 3 || r.Changes[1].Revision != first || r.Changes[2].Next != nil || string(r.Changes[2].Prev.Value) != "x" || r.Revision != first+2 {
			t.Fatalf("got %+v", r)
		}
		last := do(t, k, put("b", "again")).Revision
		follow.Revision = r.Revision + 1
		if r = call(t, k, follow); len(r.Changes) != 0 || r.Revision != last {
			t.Fatalf("got %+v, want revision %d and no change", r, last)
		}
		follow.Revision, follow.Wait = last+1, 60_000
		done := make(chan client.StrongReply, 1)
		go func() {
			r, _ := k.StrongCall(context.WithoutCancel(t.Context()), space, &follow)
			done <- r
		}()
		do(t, k, put("a/3", "z"))
		if r := <-done; len(r.Changes) != 1 || r.Changes[0].Key != "a/3" {
			t.Fatalf("got %+v", r)
		}
		call(t, k, client.StrongCall{Kind: client.CallCompact, Revision: last})
		follow.Revision, follow.Wait = first, 0
		if r := call(t, k, follow); r.Compacted != last || len(r.Changes) != 0 {
			t.Fatalf("got %+v, want compacted %d", r, last)
		}
	})
}

// A session can be created with a caller-chosen ID, and lists the keys that are bound
// to it.
func TestSessionOfOwnID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := strongtest.Open(t, space)
		grant := client.StrongCall{Kind: client.CallGrant, Session: 77, TTL: 5000}
		call(t, k, grant)
		if _, err := k.StrongCall(t.Context(), space, &grant); !errors.Is(err, client.ErrConflict) {
			t.Fatalf("a second session of the id: %v", err)
		}
		do(t, k, client.TxnOp{Put: &client.TxnPut{Key: "a", Value: []byte("1"), Session: 77}})
		prev := do(t, k, client.TxnOp{Put: &client.TxnPut{Key: "a", KeepSession: true, Prev: true, Value: []byte("2")}}).Txn.Results[0].Entries
		if len(prev) != 1 || string(prev[0].Value) != "1" {
			t.Fatalf("replaced: %+v", prev)
		}
		r := call(t, k, client.StrongCall{Kind: client.CallSession, Session: 77})
		if r.TTL != 5000 || !slices.Equal(r.Keys, []string{"a"}) {
			t.Fatalf("got %+v", r)
		}
		if r := call(t, k, client.StrongCall{Kind: client.CallSessions}); !slices.Equal(r.Sessions, []client.SessionID{77}) {
			t.Fatalf("got %+v", r.Sessions)
		}
		if _, err := k.StrongCall(t.Context(), space, &client.StrongCall{Kind: client.CallSession, Session: 78}); !errors.Is(err, client.ErrSessionLost) {
			t.Fatalf("unknown session: %v", err)
		}
	})
}

// A client cannot release anything that is bound to another client's session.
func TestOwnersOfClaims(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := strongtest.Open(t, space)
		as := func(owner string, c client.StrongCall) client.StrongCall {
			c.Client = owner
			return c
		}
		call(t, k, as("web", client.StrongCall{Kind: client.CallGrant, Session: 7, TTL: 60_000}))
		call(t, k, client.StrongCall{Kind: client.CallDefinePool, Name: "p", First: 1, Last: 9})
		for _, c := range []struct{ begin, change, end client.StrongCall }{
			{
				client.StrongCall{Kind: client.CallAcquire, Name: "l", Session: 7, Claim: 1, Mode: client.Exclusive},
				client.StrongCall{Kind: client.CallProclaim, Name: "l"},
				client.StrongCall{Kind: client.CallRelease, Name: "l"},
			},
			{
				client.StrongCall{Kind: client.CallAcquire, Name: "l", Session: 7, Claim: 2, Mode: client.Exclusive},
				client.StrongCall{Kind: client.CallProclaim, Name: "l"},
				client.StrongCall{Kind: client.CallAbort, Name: "l", Session: 7, Claim: 2},
			},
			{
				client.StrongCall{Kind: client.CallAllocate, Name: "p", Session: 7},
				client.StrongCall{Kind: client.CallListPool, Name: "p"},
				client.StrongCall{Kind: client.CallFree, Name: "p", First: 1},
			},
		} {
			c.change.Token = call(t, k, as("web", c.begin)).Token
			c.end.Token = c.change.Token
			for _, req := range []client.StrongCall{c.change, c.end} {
				req = as("other", req)
				if _, err := k.StrongCall(t.Context(), space, &req); req.Changes() && !errors.Is(err, client.ErrDenied) {
					t.Errorf("call %d of another client: %v", req.Kind, err)
				}
			}
			call(t, k, as("web", c.change))
			call(t, k, as("web", c.end))
		}
	})
}

// Read-only transactions are validated like other transactions, although they bypass
// the Raft log.
func TestReadingTransactions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := strongtest.Open(t, space)
		before := k.State().Status()
		for name, txn := range map[string]client.Txn{
			"no key":         {Then: []client.TxnOp{{Get: &client.TxnGet{}}}},
			"too long a key": {Then: []client.TxnOp{{Get: &client.TxnGet{Key: strings.Repeat("k", client.MaxStrongKey+1)}}}},
			"too many":       {Then: slices.Repeat([]client.TxnOp{{Get: &client.TxnGet{Key: "a"}}}, client.MaxTxnOps+1)},
		} {
			if _, err := k.StrongCall(t.Context(), space, &client.StrongCall{Kind: client.CallTxn, Txn: &txn}); !errors.Is(err, client.ErrBadRequest) {
				t.Errorf("%s: %v", name, err)
			}
		}
		do(t, k, client.TxnOp{Get: &client.TxnGet{Key: "a"}})
		if after := k.State().Status(); after != before {
			t.Errorf("the log has a transaction that only reads: %+v, before %+v", after, before)
		}
	})
}

// Transactions that exceed one reply arrive complete, in parts that each fit.
func TestEventsOfLargeTransactions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := strongtest.Open(t, space)
		big := strings.Repeat("x", strong.MaxValueBytes)
		first := do(t, k, put("a/0", "small")).Revision
		for i := range 4 {
			do(t, k, put(fmt.Sprintf("a/%d", i), big))
		}
		last := do(t, k, client.TxnOp{Delete: &client.TxnDelete{Key: "a/", End: "a0"}}).Revision
		req := func(c *client.StrongCall) (client.StrongReply, error) {
			r, err := k.StrongCall(t.Context(), space, c)
			if b, err := r.AppendBinary(nil); err != nil || len(b) > wire.MaxReply-1024 {
				t.Fatalf("an answer of %d bytes, %v", len(b), err)
			}
			return r, err
		}
		var told []uint64
		for from := first; from <= last; {
			r, err := client.WholeEvents(&client.StrongCall{Kind: client.CallEvents, Range: &client.TxnGet{Key: "a/", End: "a0"}, Revision: from}, req)
			if err != nil || len(r.Changes) == 0 || r.Part || r.Changes[len(r.Changes)-1].Revision > r.Revision {
				t.Fatalf("from %d: %d changes up to %d, part %v, %v", from, len(r.Changes), r.Revision, r.Part, err)
			}
			for _, c := range r.Changes {
				told = append(told, c.Revision)
			}
			from = r.Revision + 1
		}
		if want := []uint64{first, first + 1, first + 2, first + 3, first + 4, last, last, last, last}; !slices.Equal(told, want) {
			t.Fatalf("got revisions %d, want %d", told, want)
		}
	})
}

// Features that some nodes do not support are rejected, with an error that says so,
// until all nodes support them.
func TestLevels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		half := string(make([]byte, 600<<10))
		for name, c := range map[string]struct {
			txn  client.Txn
			want error
		}{
			"large value":    {client.Txn{Then: []client.TxnOp{put("a", string(make([]byte, strong.FirstValueBytes+1)))}}, client.ErrTooLarge},
			"large compares": {client.Txn{Compares: []client.Compare{{Key: "a", Target: client.TargetValue, Relation: client.Equal, Value: []byte(half + half)}}, Then: []client.TxnOp{put("a", "")}}, client.ErrTooLarge},
			"compares first": {client.Txn{ComparesFirst: true, Then: []client.TxnOp{{Txn: &client.Txn{Then: []client.TxnOp{put("a", "")}}}}}, client.ErrBadRequest},
		} {
			k := strongtest.Open(t, space)
			k.SetLevel(0)
			before := k.State().Status()
			if _, err := k.StrongCall(t.Context(), space, &client.StrongCall{Kind: client.CallTxn, Txn: &c.txn}); !errors.Is(err, c.want) || !strings.Contains(err.Error(), "all nodes") {
				t.Errorf("%s: got %v, want %v", name, err, c.want)
			}
			if k.State().Status() != before {
				t.Errorf("%s: something was proposed that other members may not know", name)
			}
			k.SetLevel(1)
			call(t, k, client.StrongCall{Kind: client.CallTxn, Txn: &c.txn})
		}
		k := strongtest.Open(t, space)
		k.SetMembersKnown(false) // as on a node that has just started
		if _, err := k.Put(t.Context(), "a", make([]byte, strong.MaxValueBytes), nil); !errors.Is(err, client.ErrTooLarge) || k.State().Status().Level != 0 {
			t.Errorf("the level was raised although some members' versions are unknown: %v", err)
		}
		k.SetMembersKnown(true)
		for _, size := range []int{strong.MaxValueBytes, strong.MaxValueBytes + 1} {
			_, err := k.Put(t.Context(), "a", make([]byte, size), nil)
			if large := size > strong.MaxValueBytes; errors.Is(err, client.ErrTooLarge) != large || !large && err != nil {
				t.Errorf("%d bytes: %v", size, err)
			}
		}
	})
}

// With aggressive compaction, a compacted change is never skipped silently, even by a
// call that does not wait.
func TestEventsDuringCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := strongtest.Open(t, space)
		from := call(t, k, client.StrongCall{Kind: client.CallStatus}).Revision + 1
		puts := tier.Size[uint64](1000, 4000)
		last := from + puts - 1
		var writing sync.WaitGroup
		defer writing.Wait()
		writing.Go(func() {
			for range puts {
				rev := do(t, k, put("a", "")).Revision
				call(t, k, client.StrongCall{Kind: client.CallCompact, Revision: rev})
			}
		})
		for from <= last && !t.Failed() {
			r := call(t, k, client.StrongCall{Kind: client.CallEvents, Range: &client.TxnGet{Key: "a"}, Revision: from})
			if told := from + uint64(len(r.Changes)) - 1; r.Compacted == 0 && told != r.Revision {
				t.Fatalf("from %d: %d changes up to %d", from, len(r.Changes), r.Revision)
			}
			from = r.Revision + 1
			if r.Compacted != 0 {
				from = r.Compacted
			}
		}
	})
}
