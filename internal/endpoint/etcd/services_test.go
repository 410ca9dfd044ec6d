package etcd_test

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

func strongNode() node.Config {
	return node.Config{Name: "n1", Server: true, BootstrapServers: []string{"n1"}}
}

// etcd's lock recipe relies on a range within a transaction seeing the transaction's
// own put, sorted and limited.
func TestTxnReadsWhatItPut(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, conn := watchNode(t, cluster, strongNode())
		kv := pb.NewKVClient(conn.ClientConn)
		for _, key := range []string{"lock/b", "lock/a"} {
			if _, err := kv.Put(t.Context(), &pb.PutRequest{Key: []byte(key)}); err != nil {
				t.Fatal(err)
			}
		}
		r, err := kv.Txn(t.Context(), &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: []byte("lock/c"), Target: pb.Compare_CREATE}},
			Success: []*pb.RequestOp{
				{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("lock/c"), Value: []byte("mine")}}},
				{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{
					Key: []byte("lock/"), RangeEnd: []byte("lock0"), Limit: 1, SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_DESCEND,
				}}},
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		read := r.Responses[1].GetResponseRange()
		if !r.Succeeded || len(read.Kvs) != 1 || string(read.Kvs[0].Value) != "mine" || read.Count != 3 || !read.More || read.Kvs[0].CreateRevision != r.Header.Revision {
			t.Errorf("got %v", r)
		}
	})
}

// A range that exceeds one reply of the keyspace is returned completely, at one
// revision.
func TestRangeOfManyPages(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, conn := watchNode(t, cluster, strongNode())
		kv := pb.NewKVClient(conn.ClientConn)
		value := bytes.Repeat([]byte{'x'}, 60<<10)
		const keys = 80
		for i := range keys {
			if _, err := kv.Put(t.Context(), &pb.PutRequest{Key: []byte{'k', byte(i)}, Value: value}); err != nil {
				t.Fatal(err)
			}
		}
		r, err := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}, grpc.MaxCallRecvMsgSize(64<<20))
		if err != nil {
			t.Fatal(err)
		}
		if len(r.Kvs) != keys || r.Count != keys || r.More || !bytes.Equal(r.Kvs[keys-1].Value, value) {
			t.Errorf("got %d keys of %d, more %t", len(r.Kvs), r.Count, r.More)
		}
	})
}

func TestRejectedRequests(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, conn := watchNode(t, cluster, strongNode())
		kv, ctx := pb.NewKVClient(conn.ClientConn), t.Context()
		put := func(key string) *pb.RequestOp {
			return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key)}}}
		}
		remove := func(key, end string) *pb.RequestOp {
			return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(end)}}}
		}
		either := func(then, otherwise *pb.RequestOp) *pb.RequestOp {
			return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: []*pb.RequestOp{then}, Failure: []*pb.RequestOp{otherwise}}}}
		}
		for _, c := range []struct {
			name string
			ops  []*pb.RequestOp
			want error
		}{
			{"a key put twice", []*pb.RequestOp{put("a"), put("a")}, rpctypes.ErrGRPCDuplicateKey},
			{"a key in a deleted range", []*pb.RequestOp{put("b"), remove("a", "c")}, rpctypes.ErrGRPCDuplicateKey},
			{"a key after a deleted range", []*pb.RequestOp{put("c"), remove("a", "c")}, nil},
			{"a key in either branch", []*pb.RequestOp{either(put("a"), put("a"))}, nil},
			{"a key in a branch and beside it", []*pb.RequestOp{either(put("b"), put("a")), put("a")}, rpctypes.ErrGRPCDuplicateKey},
			{"no key", []*pb.RequestOp{put("")}, rpctypes.ErrGRPCEmptyKey},
			{"too many operations", slices.Repeat([]*pb.RequestOp{remove("a", "")}, 129), rpctypes.ErrGRPCTooManyOps},
			{"the maximum number of operations", slices.Repeat([]*pb.RequestOp{remove("a", "")}, 128), nil},
		} {
			if _, err := kv.Txn(ctx, &pb.TxnRequest{Success: c.ops}); status.Convert(err).Message() != status.Convert(c.want).Message() {
				t.Errorf("%s: got %v, want %v", c.name, err, c.want)
			}
		}
		if _, err := pb.NewAuthClient(conn.ClientConn).UserAdd(ctx, &pb.AuthUserAddRequest{Name: "x"}); status.Code(err) != codes.Unimplemented || !bytes.Contains([]byte(err.Error()), []byte("meshkv token")) {
			t.Errorf("unimplemented method: %v", err)
		}
	})
}

// A lease lasts at least as long as requested, and the response reports the granted TTL.
func TestLeaseTTL(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, conn := watchNode(t, cluster, strongNode())
		leases := pb.NewLeaseClient(conn.ClientConn)
		for ask, want := range map[int64]int64{-1: 2, 1: 2, 60: 60, 86400: 86400, 7 * 86400: 7 * 86400, 9e9: 9e9} {
			if r, err := leases.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: ask}); err != nil || r.TTL != want {
				t.Errorf("TTL %d: got %v %v, want %d", ask, r, err, want)
			}
		}
		if _, err := leases.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: 9_000_000_001}); status.Convert(err).Message() != rpctypes.ErrorDesc(rpctypes.ErrGRPCLeaseTTLTooLarge) {
			t.Errorf("too large a TTL: %v", err)
		}
	})
}

// The endpoint rejects an eventual keyspace with an error that names it, and creates a
// missing keyspace.
func TestKeyspaceOfTheEndpoint(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		n, conn := watchNode(t, cluster, strongNode())
		kv, ctx := pb.NewKVClient(conn.ClientConn), t.Context()
		if err := n.RemoveKeyspace(ctx, watchSpace); err != nil {
			t.Fatal(err)
		}
		if _, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("a")}); err != nil {
			t.Errorf("a put that makes the keyspace: %v", err)
		}
		if err := n.RemoveKeyspace(ctx, watchSpace); err != nil {
			t.Fatal(err)
		}
		if err := n.CreateKeyspace(ctx, client.KeyspaceSpec{Name: watchSpace, Mode: "eventual"}); err != nil {
			t.Fatal(err)
		}
		if _, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("a")}); status.Code(err) != codes.FailedPrecondition {
			t.Errorf("a put into an eventual keyspace: %v", err)
		} else if text := err.Error(); !strings.Contains(text, "the same value on all agents") || !strings.Contains(text, "deletes its keys") {
			t.Errorf("got %q, want advice that neither splits nor loses the keys", text)
		}
	})
}
