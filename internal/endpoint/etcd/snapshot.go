package etcd

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/protoadapt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/strongkv"
	"github.com/meshkv/meshkv/internal/scratch"
)

// snapshotChunk is the number of snapshot bytes in one message.
const snapshotChunk = 256 << 10

// stopGrace is how long a client has to finish reading a snapshot stream when the
// server stops.
const stopGrace = time.Second

// stalledAfter is how long a client may take to read one snapshot message before it is
// disconnected.
var stalledAfter = time.Minute

// The buckets of etcd's bbolt database, which is also its snapshot format.
var (
	keyBucket, leaseBucket, metaBucket = []byte("key"), []byte("lease"), []byte("meta")

	buckets = [][]byte{
		keyBucket, leaseBucket, metaBucket, []byte("alarm"), []byte("auth"), []byte("authRoles"), []byte("authUsers"),
		[]byte("cluster"), []byte("members"), []byte("members_removed"),
	}
)

// Snapshot implements etcdserverpb.MaintenanceServer. It sends a database from which
// etcd can be restored, with all keys at one revision and the leases, but without
// history, members or users. Only one snapshot is built at a time, because each takes
// space in the temporary directory.
func (s *maintenanceService) Snapshot(_ *pb.SnapshotRequest, stream grpc.ServerStreamingServer[pb.SnapshotResponse]) error {
	ctx, cancel := s.untilStop(stream.Context())
	defer cancel()
	select {
	case s.snapshots <- struct{}{}:
		defer func() { <-s.snapshots }()
	case <-ctx.Done():
		return grpcError(ctx.Err())
	}
	dir, err := scratch.New("snapshot", cmp.Or(s.opts.Logger, slog.New(slog.DiscardHandler)))
	if err != nil {
		return grpcError(err)
	}
	defer dir.Remove() // after a failure, the next start deletes it
	var revision uint64
	path := filepath.Join(dir.Path(), "db")
	for range maxRestarts { // start over if the snapshot's revision is compacted while its pages are being read
		if revision, err = s.store(ctx).copyTo(ctx, path); !errors.Is(err, client.ErrCompacted) {
			break
		}
		if err := os.Remove(path); err != nil {
			return grpcError(err)
		}
	}
	if err != nil {
		return grpcError(err)
	}
	return s.sendFile(stream, path, revision)
}

// sendFile sends a file followed by its SHA-256 checksum, which clients append to the
// file.
func (s *Server) sendFile(stream pb.Maintenance_SnapshotServer, path string, revision uint64) error {
	f, err := os.Open(path)
	if err != nil {
		return grpcError(err)
	}
	defer f.Close()
	visit := s.connInfoOf(stream.Context())
	stalled := time.AfterFunc(stalledAfter, visit.hangUp)
	defer stalled.Stop()
	defer context.AfterFunc(s.lifetime, func() { time.AfterFunc(stopGrace, visit.hangUp) })()
	info, err := f.Stat()
	if err != nil {
		return grpcError(err)
	}
	sum := sha256.New()
	for left := info.Size(); left > 0; {
		if s.lifetime.Err() != nil {
			return errStopped
		}
		stalled.Reset(stalledAfter)
		b := make([]byte, min(left, snapshotChunk)) // a new buffer each time, because gRPC may still be sending the previous one
		if _, err := io.ReadFull(f, b); err != nil {
			return grpcError(err)
		}
		sum.Write(b)
		left -= int64(len(b))
		if err := stream.Send(&pb.SnapshotResponse{Header: s.header(revision), RemainingBytes: uint64(left), Blob: b, Version: clusterVersion}); err != nil {
			return err
		}
	}
	return stream.Send(&pb.SnapshotResponse{Header: s.header(revision), Blob: sum.Sum(nil), Version: clusterVersion})
}

// copyTo writes the keyspace to a new etcd database, and returns its revision.
func (st *store) copyTo(ctx context.Context, path string) (revision uint64, err error) {
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true, NoGrowSync: true})
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	reply, err := st.call(ctx, &client.StrongCall{Kind: client.CallStatus})
	if err != nil {
		return 0, err
	}
	if err := db.Update(func(tx *bbolt.Tx) error { return initSnapshot(tx, reply.Revision) }); err != nil {
		return 0, err
	}
	leases := make(map[client.SessionID]bool)
	if err := st.copyKeys(ctx, db, reply.Revision, leases); err != nil {
		return 0, err
	}
	return reply.Revision, st.copyLeases(ctx, db, leases)
}

// initSnapshot creates the buckets and metadata of a snapshot. It marks the history as
// compacted at revision. etcd then resumes at that revision after a restore, even if no
// key in the snapshot was modified at it.
func initSnapshot(tx *bbolt.Tx, revision uint64) error {
	for _, name := range buckets {
		if _, err := tx.CreateBucket(name); err != nil {
			return err
		}
	}
	meta, at := tx.Bucket(metaBucket), revisionKey(revision, 0)
	return errors.Join(meta.Put([]byte("scheduledCompactRev"), at), meta.Put([]byte("finishedCompactRev"), at), meta.Put([]byte("storageVersion"), []byte(clusterVersion)))
}

// copyKeys writes all keys as of revision to db, and adds the IDs of their leases to
// the leases map.
func (st *store) copyKeys(ctx context.Context, db *bbolt.DB, revision uint64, leases map[client.SessionID]bool) error {
	var n uint64
	_, err := strongkv.Scan(ctx, st.call, allKeysAt(revision), false, func(page []client.StrongEntry) error {
		return db.Update(func(tx *bbolt.Tx) error {
			for i := range page {
				e := &page[i]
				if e.Session != 0 {
					leases[e.Session] = true
				}
				b, err := proto.Marshal(protoadapt.MessageV2Of(keyValue(e)))
				if err == nil {
					err = tx.Bucket(keyBucket).Put(revisionKey(e.Mod, n), b)
				}
				if err != nil {
					return err
				}
				n++
			}
			return nil
		})
	})
	return err
}

// allKeysAt returns the range of all keys at a revision.
func allKeysAt(revision uint64) client.TxnGet {
	return client.TxnGet{Key: "\x00", End: "\x00", Revision: revision}
}

// revisionKey returns etcd's database key for a change: the revision, and a
// sub-revision n that distinguishes changes within it.
func revisionKey(revision, n uint64) []byte {
	b := binary.BigEndian.AppendUint64(nil, revision)
	return binary.BigEndian.AppendUint64(append(b, '_'), n)
}

// copyLeases writes all leases to db, including those without keys. A lease may have
// ended after copyKeys read its keys. Such a lease gets the minimum TTL, so that its
// keys expire soon after a restore.
func (st *store) copyLeases(ctx context.Context, db *bbolt.DB, leases map[client.SessionID]bool) error {
	reply, err := st.call(ctx, &client.StrongCall{Kind: client.CallSessions})
	if err != nil {
		return err
	}
	for _, id := range reply.Sessions {
		leases[id] = true
	}
	var all [][2][]byte
	for id := range leases {
		reply, err := st.call(ctx, &client.StrongCall{Kind: client.CallSession, Session: id})
		if err != nil && !errors.Is(err, client.ErrSessionLost) {
			return err
		}
		b := protowire.AppendVarint(protowire.AppendTag(nil, 1, protowire.VarintType), uint64(id))
		b = protowire.AppendVarint(protowire.AppendTag(b, 2, protowire.VarintType), max(uint64(reply.TTL)/1000, minTTL))
		all = append(all, [2][]byte{binary.BigEndian.AppendUint64(nil, uint64(id)), b})
	}
	return db.Update(func(tx *bbolt.Tx) error {
		for _, l := range all {
			if err := tx.Bucket(leaseBucket).Put(l[0], l[1]); err != nil {
				return err
			}
		}
		return nil
	})
}
