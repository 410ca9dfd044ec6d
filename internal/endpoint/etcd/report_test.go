package etcd_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node/api"
)

func TestRequestsAreReported(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		reported := make(chan api.Request, 100)
		cfg := strongNode()
		cfg.Served = func(r api.Request) { reported <- r }
		n, conn := watchNode(t, cluster, cfg)
		kv := pb.NewKVClient(conn.ClientConn)
		if _, err := kv.Put(metadata.AppendToOutgoingContext(t.Context(), "traceparent", "p"), &pb.PutRequest{Key: []byte("a")}); err != nil {
			t.Fatal(err)
		}
		if _, err := kv.Put(t.Context(), &pb.PutRequest{Key: []byte("a"), Lease: 7}); err == nil {
			t.Fatal("a put with an unknown lease succeeded")
		}
		post(conn, "/v3/kv/range", `{"key": "YQ=="}`)
		get(t, conn.http, "http://"+n.APIAddr()+"/v1/kv/"+watchSpace+"/missing")
		synctest.Wait()
		var got []string
		for len(reported) > 0 {
			r := <-reported
			got = append(got, fmt.Sprintf("%s %s %s %v %q", r.Transport, r.Operation, r.Code, r.Failed, r.Parent))
		}
		want := []string{`etcd KV/Put ok false "p"`, `etcd KV/Put NotFound false ""`, `etcd /v3/kv/range ok false ""`, `http get not_found false ""`}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
