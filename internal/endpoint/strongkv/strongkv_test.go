package strongkv

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
)

// A fakeCluster is a Cluster and a client.StrongCaller. Once its keyspace exists, call
// executes the calls.
type fakeCluster struct {
	exists    bool
	createErr error
	call      CallFunc
}

func (f *fakeCluster) CreateKeyspace(context.Context, client.KeyspaceSpec) error {
	f.exists = f.createErr == nil
	return f.createErr
}

func (f *fakeCluster) StrongCall(ctx context.Context, _ string, c *client.StrongCall) (client.StrongReply, error) {
	if !f.exists {
		return client.StrongReply{}, client.ErrNoKeyspace
	}
	return f.call(ctx, c)
}

func TestCall(t *testing.T) {
	hang := func(ctx context.Context, _ *client.StrongCall) (client.StrongReply, error) {
		<-ctx.Done()
		return client.StrongReply{}, ctx.Err()
	}
	lag := func(_ context.Context, c *client.StrongCall) (reply client.StrongReply, err error) {
		if c.Local {
			err = client.ErrFutureRevision
		}
		return reply, err
	}
	for _, tt := range []struct {
		name    string
		cluster fakeCluster
		call    client.StrongCall
		want    error
		took    time.Duration
	}{
		{"first use", fakeCluster{call: lag}, client.StrongCall{}, nil, 0},
		{"failed creation", fakeCluster{createErr: client.ErrUnknownOutcome}, client.StrongCall{}, ErrCreate, 0},
		{"lagging replica", fakeCluster{call: lag}, client.StrongCall{Local: true}, nil, 0},
		{"no quorum", fakeCluster{call: hang}, client.StrongCall{}, ErrQuorumTimeout, QuorumTimeout},
		{"no quorum for a poll", fakeCluster{call: hang}, client.StrongCall{Wait: 1000}, ErrQuorumTimeout, QuorumTimeout + time.Second},
		{"client's deadline", fakeCluster{call: hang}, client.StrongCall{Wait: 60_000}, context.DeadlineExceeded, time.Minute},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				start := time.Now()
				_, err := Open(&tt.cluster, "ks").Call(ctx, &tt.cluster, &tt.call)
				if !errors.Is(err, tt.want) || errors.Is(err, ErrQuorumTimeout) != (tt.want == ErrQuorumTimeout) || time.Since(start) != tt.took {
					t.Errorf("got %v after %v, want %v after %v", err, time.Since(start), tt.want, tt.took)
				}
			})
		})
	}
}

// Await backs off if its polls do not block, and still returns exactly at its deadline.
func TestAwaitBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var from []uint64
		feed := Open(&fakeCluster{}, "ks").Feed(func(_ context.Context, c *client.StrongCall) (client.StrongReply, error) {
			if from = append(from, c.Revision); len(from) > 100 {
				t.Fatal("Await polls in a busy loop")
			}
			return client.StrongReply{Revision: 7}, nil
		}, client.TxnGet{Key: "k"}, 5)
		deadline := time.Now().Add(200 * time.Millisecond)
		if revision, err := feed.Await(t.Context(), deadline); revision != 0 || err != nil || !time.Now().Equal(deadline) {
			t.Errorf("got %d and %v at %v, want 0 at %v", revision, err, time.Now(), deadline)
		}
		if want := []uint64{5, 8, 8, 8}; !slices.Equal(from, want) { // after 0, 20, 60 and 140 ms
			t.Errorf("polled from the revisions %v, want %v", from, want)
		}
	})
}

// Each page may cost a round trip to the leader, so skipping small folders must not keep the pages small.
func TestScanOfSmallFolders(t *testing.T) {
	var all []client.StrongEntry
	for i := range 10_000 {
		all = append(all, client.StrongEntry{Key: fmt.Sprintf("%04d/%d", i/5, i%5)})
	}
	calls, folders := 0, make(map[string]bool)
	call := func(_ context.Context, c *client.StrongCall) (client.StrongReply, error) {
		calls++
		rest := all[sort.Search(len(all), func(i int) bool { return all[i].Key >= c.Range.Key }):]
		page := client.TxnOpResult{Entries: rest[:min(len(rest), c.Range.Limit)], More: len(rest) > c.Range.Limit}
		return client.StrongReply{Txn: client.TxnResult{Results: []client.TxnOpResult{page}}}, nil
	}
	folder := func(e *client.StrongEntry) string { return e.Key[:len("0000/")] }
	_, err := ScanSkipping(t.Context(), call, client.TxnGet{End: client.PrefixEnd(""), Limit: 128}, false, folder, func(page []client.StrongEntry) error {
		for i := range page {
			folders[folder(&page[i])] = true
		}
		return nil
	})
	if err != nil || len(folders) != len(all)/5 || calls > 7 {
		t.Errorf("got %d folders in %d calls and error %v, want %d in at most 7", len(folders), calls, err, len(all)/5)
	}
}
