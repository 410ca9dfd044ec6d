package etcd_test

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/meshkv/meshkv/internal/endpoint/etcd"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// These tests encode messages by field number, so that they check the server's schema
// instead of sharing it.

// encode returns a message whose fields, from number 1, have the given values: strings
// for length-delimited fields, and ints.
func encode(values ...any) *emptypb.Empty {
	var b []byte
	for i, v := range values {
		switch number := protowire.Number(i + 1); v := v.(type) {
		case string:
			b = protowire.AppendString(protowire.AppendTag(b, number, protowire.BytesType), v)
		case int:
			b = protowire.AppendVarint(protowire.AppendTag(b, number, protowire.VarintType), uint64(v))
		}
	}
	m := &emptypb.Empty{}
	m.ProtoReflect().SetUnknown(b)
	return m
}

// second returns the length-delimited field number 2 of m, or "".
func second(m *emptypb.Empty) string {
	for b := []byte(m.ProtoReflect().GetUnknown()); len(b) > 0; {
		number, _, n := protowire.ConsumeTag(b)
		value, size := protowire.ConsumeBytes(b[n:])
		if b = b[n+size:]; number == 2 {
			return string(value)
		}
	}
	return ""
}

func TestLocksAndElectionsAcrossAgents(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		_, agents := form(t, cluster, nodetest.Shape{Servers: 1, Agents: 3})
		call := func(at int, method string, values ...any) string {
			out := &emptypb.Empty{}
			if err := agents[at].Invoke(t.Context(), method, encode(values...), out); err != nil {
				return "error: " + status.Convert(err).Message()
			}
			return second(out)
		}
		want := func(got, want string) {
			t.Helper()
			if got != want {
				t.Fatalf("got %q, want %q", got, want)
			}
		}
		for id := range int64(2) {
			if _, err := pb.NewLeaseClient(agents[id].ClientConn).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: id + 1, TTL: 600}); err != nil {
				t.Fatal(err)
			}
		}

		want(call(0, "/v3lockpb.Lock/Lock", "l", 1), "l/1")
		waiting := make(chan string, 1)
		go func() { waiting <- call(1, "/v3lockpb.Lock/Lock", "l", 2) }()
		if nodetest.Settle(5 * time.Second); len(waiting) > 0 {
			t.Fatalf("locked twice: %s", <-waiting)
		}
		want(call(2, "/v3lockpb.Lock/Unlock", "l/1"), "")
		want(<-waiting, "l/2")

		const election = "/v3electionpb.Election/"
		want(call(2, election+"Leader", "e"), "error: election: no leader")
		observer, err := agents[2].NewStream(t.Context(), &grpc.StreamDesc{ServerStreams: true}, election+"Observe")
		if err != nil {
			t.Fatal(err)
		}
		if err := observer.SendMsg(encode("e")); err != nil {
			t.Fatal(err)
		}
		nodetest.Settle(time.Second)
		leaderKey := call(0, election+"Campaign", "e", 1, "first")
		go func() { waiting <- call(1, election+"Campaign", "e", 2, "third") }()
		want(call(1, election+"Proclaim", leaderKey, "second"), "")
		want(call(0, election+"Resign", leaderKey), "")
		<-waiting
		want(call(0, election+"Proclaim", leaderKey, "late"), "error: election: not leader")
		for _, value := range []string{"first", "second", "third"} {
			out := &emptypb.Empty{}
			if err := observer.RecvMsg(out); err != nil || !bytes.Contains([]byte(second(out)), []byte(value)) {
				t.Fatalf("observed %q, %v; want %q", second(out), err, value)
			}
		}
		want(call(0, election+"Proclaim"), `error: "leader" field must be provided`)
		want(call(0, election+"Resign"), `error: "leader" field must be provided`)
	})
}

// An agent that shuts down does not wait for the clients that are waiting for a lock, and
// withdraws their keys.
func TestStopEndsWaitsForLocks(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers, _ := form(t, cluster, nodetest.Shape{Servers: 1})
		e := servers[0]
		lock := func() error { return e.Invoke(t.Context(), "/v3lockpb.Lock/Lock", encode("l"), &emptypb.Empty{}) }
		if err := lock(); err != nil {
			t.Fatal(err)
		}
		waiting := make(chan error, 1)
		go func() { waiting <- lock() }()
		nodetest.Settle(time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		e.server.Stop(ctx)
		if err := <-waiting; ctx.Err() != nil || !errors.Is(err, rpctypes.ErrGRPCStopped) {
			t.Errorf("the waiting client got %v; Stop's context: %v", err, ctx.Err())
		}
		if got := serve(t, e.machine, etcd.Options{}).state(t); strings.Count(got, "l/") != 1 {
			t.Errorf("got %q, want only the holder's key", got)
		}
	})
}
