//go:build integration

package etcd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"pgregory.net/rapid"
)

// A side is one of the two servers being compared. Their revision counters differ, so
// the test uses revisions relative to base. Revision 0 is not translated.
type side struct {
	name  string
	kv    pb.KVClient
	lease pb.LeaseClient
	base  int64
}

func newSide(t *testing.T, c *cluster) *side {
	conn := c.client(t).ActiveConnection()
	return &side{name: c.name, kv: pb.NewKVClient(conn), lease: pb.NewLeaseClient(conn)}
}

// reset deletes all leases and keys, and sets base to the resulting revision.
func (s *side) reset(ctx context.Context) error {
	leases, err := s.lease.LeaseLeases(ctx, &pb.LeaseLeasesRequest{})
	if err != nil {
		return err
	}
	for _, l := range leases.Leases {
		if _, err := s.lease.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: l.ID}); err != nil {
			return err
		}
	}
	r, err := s.kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	if err == nil {
		s.base = r.Header.Revision
	}
	return err
}

// do sends a request and returns the normalized response or error as text.
func (s *side) do(ctx context.Context, request proto.Message) string {
	request = proto.Clone(request)
	s.shift(request.ProtoReflect(), s.base)
	var (
		out proto.Message
		err error
	)
	switch r := request.(type) {
	case *pb.RangeRequest:
		out, err = s.kv.Range(ctx, r)
	case *pb.PutRequest:
		out, err = s.kv.Put(ctx, r)
	case *pb.DeleteRangeRequest:
		out, err = s.kv.DeleteRange(ctx, r)
	case *pb.TxnRequest:
		out, err = s.kv.Txn(ctx, r)
	case *pb.CompactionRequest:
		out, err = s.kv.Compact(ctx, r)
	case *pb.LeaseGrantRequest:
		out, err = s.lease.LeaseGrant(ctx, r)
	case *pb.LeaseRevokeRequest:
		out, err = s.lease.LeaseRevoke(ctx, r)
	case *pb.LeaseLeasesRequest:
		out, err = s.lease.LeaseLeases(ctx, r)
	case *pb.LeaseTimeToLiveRequest:
		out, err = s.lease.LeaseTimeToLive(ctx, r)
	}
	if err != nil {
		return fmt.Sprintf("%v: %s", status.Code(err), status.Convert(err).Message())
	}
	s.shift(out.ProtoReflect(), -s.base)
	return prototext.MarshalOptions{Multiline: true}.Format(out)
}

// shift adds n to every positive revision in m. It also clears or sorts the fields that
// may legitimately differ between servers.
func (s *side) shift(m protoreflect.Message, n int64) {
	switch r := m.Interface().(type) {
	case *pb.ResponseHeader:
		r.ClusterId, r.MemberId, r.RaftTerm = 0, 0, 0
	case *pb.LeaseTimeToLiveResponse:
		r.TTL = min(r.TTL, 0)
	case *pb.LeaseLeasesResponse: // etcd sorts them by expiry
		slices.SortFunc(r.Leases, func(a, b *pb.LeaseStatus) int { return cmp.Compare(a.ID, b.ID) })
	}
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch name := f.Name(); {
		case f.Kind() == protoreflect.Int64Kind && (name == "revision" || name == "mod_revision" || name == "create_revision" || name == "min_mod_revision" ||
			name == "max_mod_revision" || name == "min_create_revision" || name == "max_create_revision"):
			if v.Int() > 0 {
				m.Set(f, protoreflect.ValueOfInt64(v.Int()+n))
			}
		case f.Kind() == protoreflect.MessageKind && f.IsList():
			for i := range v.List().Len() {
				s.shift(v.List().Get(i).Message(), n)
			}
		case f.Kind() == protoreflect.MessageKind:
			s.shift(v.Message(), n)
		}
		return true
	})
	if kv, ok := m.Interface().(*mvccpb.KeyValue); ok && len(kv.Value) == 0 {
		kv.Value, kv.Lease = nil, 0 // etcd 3.7 omits the lease in keys-only responses
	}
}

// TestSameAnswers sends the same random requests to a real etcd and to meshkv, and
// checks that the responses and errors are equal.
func TestSameAnswers(t *testing.T) {
	clusters := both(t)
	a, b := newSide(t, clusters[0]), newSide(t, clusters[1])
	rapid.Check(t, func(t *rapid.T) {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		for _, s := range []*side{a, b} {
			if err := s.reset(ctx); err != nil {
				t.Fatalf("%s: %v", s.name, err)
			}
		}
		for range rapid.IntRange(1, 30).Draw(t, "requests") {
			r := genRequest(t)
			want, got := a.do(ctx, r), b.do(ctx, r)
			if want != got {
				t.Fatalf("%T %s\n%s:\n%s\n%s:\n%s", r, prototext.Format(r), a.name, want, b.name, got)
			}
		}
	})
}

var genKey = rapid.SampledFrom([]string{"a", "b", "b\x00", "c", "d", "", "\x00"})

func genEnd(t *rapid.T) []byte {
	return []byte(rapid.SampledFrom([]string{"", "", "", "\x00", "b", "c", "e"}).Draw(t, "end"))
}

func oneOf(t *rapid.T, n int, label string) bool { return rapid.IntRange(1, n).Draw(t, label) == n }

func genRequest(t *rapid.T) proto.Message {
	switch rapid.IntRange(0, 11).Draw(t, "kind") {
	case 0, 1, 2:
		return genPut(t)
	case 3, 4, 5:
		return genRange(t)
	case 6:
		return genDelete(t)
	case 7, 8:
		return genTxn(t, 1)
	case 9:
		switch rapid.IntRange(0, 3).Draw(t, "lease") {
		case 0:
			return &pb.LeaseRevokeRequest{ID: genLease(t)}
		case 1:
			return &pb.LeaseLeasesRequest{}
		case 2:
			return &pb.LeaseTimeToLiveRequest{ID: genLease(t), Keys: true}
		}
		return &pb.LeaseGrantRequest{ID: rapid.Int64Range(1, 2).Draw(t, "id"), TTL: rapid.SampledFrom([]int64{60, 3600, 9_000_000_001}).Draw(t, "ttl")}
	case 10:
		return &pb.CompactionRequest{Revision: max(genRevision(t), 1)} // etcd accepts 0 only the first time
	}
	return &pb.LeaseGrantRequest{ID: rapid.Int64Range(1, 2).Draw(t, "id"), TTL: 60}
}

func genLease(t *rapid.T) int64 { return rapid.Int64Range(1, 3).Draw(t, "lease") }

// genRevision generates a revision relative to side.base, or 0 for none.
func genRevision(t *rapid.T) int64 { return rapid.Int64Range(0, 15).Draw(t, "revision") }

func genPut(t *rapid.T) *pb.PutRequest {
	r := &pb.PutRequest{Key: []byte(genKey.Draw(t, "key")), Value: []byte(rapid.SampledFrom([]string{"", "1", "2", "3"}).Draw(t, "value"))}
	if oneOf(t, 4, "leased") {
		r.Lease = genLease(t)
	}
	r.PrevKv, r.IgnoreValue, r.IgnoreLease = oneOf(t, 2, "prev"), oneOf(t, 8, "ignore value"), oneOf(t, 8, "ignore lease")
	if r.IgnoreValue && len(r.Value) == 0 { // with a lease as well, etcd reports the lease's error first
		r.Lease = 0
	}
	return r
}

func genDelete(t *rapid.T) *pb.DeleteRangeRequest {
	return &pb.DeleteRangeRequest{Key: []byte(genKey.Draw(t, "key")), RangeEnd: genEnd(t), PrevKv: oneOf(t, 2, "prev")}
}

func genRange(t *rapid.T) *pb.RangeRequest {
	r := &pb.RangeRequest{Key: []byte(genKey.Draw(t, "key")), RangeEnd: genEnd(t), Limit: rapid.Int64Range(-1, 3).Draw(t, "limit")}
	if oneOf(t, 3, "at") {
		r.Revision = genRevision(t)
	}
	if oneOf(t, 3, "sorted") {
		// etcd leaves the order of ties unspecified, so sort only by targets without
		// ties.
		r.SortTarget = rapid.SampledFrom([]pb.RangeRequest_SortTarget{pb.RangeRequest_KEY, pb.RangeRequest_MOD}).Draw(t, "target")
		r.SortOrder = pb.RangeRequest_SortOrder(rapid.IntRange(0, 3).Draw(t, "order"))
	}
	if oneOf(t, 4, "filtered") {
		r.MinModRevision, r.MaxModRevision, r.MinCreateRevision, r.MaxCreateRevision = genRevision(t), genRevision(t), genRevision(t), genRevision(t)
	}
	r.KeysOnly, r.CountOnly, r.Serializable = oneOf(t, 5, "keys only"), oneOf(t, 5, "count only"), false
	return r
}

func genCompare(t *rapid.T) *pb.Compare {
	c := &pb.Compare{
		Result: pb.Compare_CompareResult(rapid.IntRange(0, 3).Draw(t, "result")), Target: pb.Compare_CompareTarget(rapid.IntRange(0, 4).Draw(t, "target")),
		Key: []byte(genKey.Draw(t, "key")), RangeEnd: genEnd(t),
	}
	n := rapid.Int64Range(-1, 4).Draw(t, "number")
	switch c.Target {
	case pb.Compare_VERSION:
		c.TargetUnion = &pb.Compare_Version{Version: n}
	case pb.Compare_CREATE:
		c.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: n}
	case pb.Compare_MOD:
		c.TargetUnion = &pb.Compare_ModRevision{ModRevision: n}
	case pb.Compare_VALUE:
		c.TargetUnion = &pb.Compare_Value{Value: []byte(rapid.SampledFrom([]string{"", "1", "2", "3"}).Draw(t, "value"))}
	case pb.Compare_LEASE:
		c.TargetUnion = &pb.Compare_Lease{Lease: n}
	}
	return c
}

func genTxn(t *rapid.T, depth int) *pb.TxnRequest {
	r := &pb.TxnRequest{}
	for range rapid.IntRange(0, 2).Draw(t, "compares") {
		r.Compare = append(r.Compare, genCompare(t))
	}
	for _, ops := range [...]*[]*pb.RequestOp{&r.Success, &r.Failure} {
		for range rapid.IntRange(0, 3).Draw(t, "operations") {
			op := &pb.RequestOp{}
			switch kind := rapid.IntRange(0, 4).Draw(t, "operation"); {
			case kind == 0:
				r := genDelete(t)
				if string(r.RangeEnd) == "\x00" { // etcd fails to detect that an open-ended delete overlaps a put
					r.RangeEnd = []byte("e")
				}
				op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r}
			case kind == 1:
				op.Request = &pb.RequestOp_RequestRange{RequestRange: genRange(t)}
			case kind == 2 && depth < 3:
				op.Request = &pb.RequestOp_RequestTxn{RequestTxn: genTxn(t, depth+1)}
			default:
				op.Request = &pb.RequestOp_RequestPut{RequestPut: genPut(t)}
			}
			*ops = append(*ops, op)
		}
	}
	return r
}
