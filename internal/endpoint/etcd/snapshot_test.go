package etcd_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/protoadapt"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A snapshot is an etcd database with the keys and leases of one revision, followed by
// a checksum.
func TestSnapshot(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, conn := watchNode(t, cluster, strongNode())
		kv, ctx := pb.NewKVClient(conn.ClientConn), t.Context()
		lease, err := pb.NewLeaseClient(conn.ClientConn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 100})
		if err != nil {
			t.Fatal(err)
		}
		put := func(key, value string) *pb.RequestOp {
			return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte(value), Lease: lease.ID}}}
		}
		if _, err := kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{put("b", "1"), put("a", "2"), put("gone", "3")}}); err != nil {
			t.Fatal(err)
		}
		last, err := kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("gone")})
		if err != nil {
			t.Fatal(err)
		}
		want, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
		if err != nil {
			t.Fatal(err)
		}

		stream, err := pb.NewMaintenanceClient(conn.ClientConn).Snapshot(ctx, &pb.SnapshotRequest{})
		if err != nil {
			t.Fatal(err)
		}
		var file []byte
		for {
			r, err := stream.Recv()
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
			if r.Header.Revision != last.Header.Revision {
				t.Errorf("got revision %d, want %d", r.Header.Revision, last.Header.Revision)
			}
			file = append(file, r.Blob...)
		}
		data, sum := file[:len(file)-sha256.Size], file[len(file)-sha256.Size:]
		if got := sha256.Sum256(data); !bytes.Equal(got[:], sum) || len(data)%512 != 0 { // clients detect the checksum from the size modulo 512
			t.Errorf("%d bytes, with a wrong checksum", len(file))
		}
		path := filepath.Join(t.TempDir(), "db")
		if err := os.WriteFile(path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true})
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		err = db.View(func(tx *bbolt.Tx) error {
			var got []*mvccpb.KeyValue
			err := tx.Bucket([]byte("key")).ForEach(func(k, v []byte) error {
				one := new(mvccpb.KeyValue)
				if err := proto.Unmarshal(v, protoadapt.MessageV2Of(one)); err != nil {
					return err
				}
				if len(k) != 17 || int64(binary.BigEndian.Uint64(k)) != one.ModRevision {
					t.Errorf("%s is stored at %x", one.Key, k)
				}
				got = append(got, one)
				return nil
			})
			if !proto.Equal(protoadapt.MessageV2Of(&pb.RangeResponse{Kvs: got}), protoadapt.MessageV2Of(&pb.RangeResponse{Kvs: want.Kvs})) {
				t.Errorf("got %v, want %v", got, want.Kvs)
			}
			if at := tx.Bucket([]byte("meta")).Get([]byte("finishedCompactRev")); len(at) != 17 || int64(binary.BigEndian.Uint64(at)) != last.Header.Revision {
				t.Errorf("the history begins at %x, want %d", at, last.Header.Revision)
			}
			if l := tx.Bucket([]byte("lease")).Get(binary.BigEndian.AppendUint64(nil, uint64(lease.ID))); l == nil {
				t.Error("the lease is missing")
			}
			return err
		})
		if err != nil {
			t.Error(err)
		}
	})
}

// The parts of a streamed range add up to the response of Range.
func TestRangeStream(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, conn := watchNode(t, cluster, strongNode())
		kv, ctx := pb.NewKVClient(conn.ClientConn), t.Context()
		for i := range 5 {
			if _, err := kv.Put(ctx, &pb.PutRequest{Key: []byte{'k', byte(i)}, Value: bytes.Repeat([]byte{'x'}, 600<<10)}); err != nil {
				t.Fatal(err)
			}
		}
		for _, r := range []*pb.RangeRequest{
			{Key: []byte("k"), RangeEnd: []byte("l"), Limit: 4},
			{Key: []byte("k"), RangeEnd: []byte("l"), CountOnly: true},
			{Key: []byte("none")},
		} {
			want, err := kv.Range(ctx, r)
			if err != nil {
				t.Fatal(err)
			}
			// Version 3.6 of etcd's API has no client for the method. compat/hosts uses that of 3.7.
			stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/etcdserverpb.KV/RangeStream")
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(stream.SendMsg(r), stream.CloseSend()); err != nil {
				t.Fatal(err)
			}
			got, parts := new(pb.RangeResponse), 0
			for {
				part := new(pb.ResponseOp)
				err := stream.RecvMsg(part)
				if errors.Is(err, io.EOF) {
					break
				}
				if err != nil {
					t.Fatal(err)
				}
				parts++
				proto.Merge(protoadapt.MessageV2Of(got), protoadapt.MessageV2Of(part.GetResponseRange()))
			}
			if !proto.Equal(protoadapt.MessageV2Of(got), protoadapt.MessageV2Of(want)) || parts != 1+len(want.Kvs)/2 {
				t.Errorf("%v: got %d keys in %d parts, want %d", r, len(got.Kvs), parts, len(want.Kvs))
			}
		}
	})
}

// stall starts a snapshot that exceeds the flow-control window, and reads only its
// first message.
func stall(t *testing.T, conn *endpoint) {
	t.Helper()
	kv := pb.NewKVClient(conn.ClientConn)
	for i := range 4 {
		if _, err := kv.Put(t.Context(), &pb.PutRequest{Key: []byte{'a' + byte(i)}, Value: make([]byte, 1<<20)}); err != nil {
			t.Fatal(err)
		}
	}
	lazy := conn.dial(t)
	stream, err := pb.NewMaintenanceClient(lazy).Snapshot(t.Context(), &pb.SnapshotRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Recv(); err != nil {
		t.Fatal(err)
	}
}

// A client that stops reading its snapshot does not block the next snapshot forever.
func TestUnreadSnapshot(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, conn := watchNode(t, cluster, strongNode())
		stall(t, conn)
		stream, err := pb.NewMaintenanceClient(conn.ClientConn).Snapshot(t.Context(), &pb.SnapshotRequest{})
		if err == nil {
			_, err = stream.Recv()
		}
		if err != nil {
			t.Errorf("the next one: %v", err)
		}
	})
}

// Stop returns although a client has stopped reading its snapshot.
func TestStopWhileSnapshotIsUnread(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, conn := watchNode(t, cluster, strongNode())
		stall(t, conn)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		conn.server.Stop(ctx)
		if err := ctx.Err(); err != nil {
			t.Errorf("Stop: %v", err)
		}
	})
}

// etcd's own tests require these fields in JSON, which omits zeros.
func TestHashOfAnEmptyStore(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, conn := watchNode(t, cluster, strongNode())
		r, err := pb.NewMaintenanceClient(conn.ClientConn).HashKV(t.Context(), &pb.HashKVRequest{})
		if err != nil || r.Hash == 0 || r.CompactRevision == 0 || r.HashRevision == 0 {
			t.Errorf("got %v, %v", r, err)
		}
	})
}
