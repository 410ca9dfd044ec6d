package etcd_test

import (
	"os"
	"regexp"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// TestMethodsAreDocumented calls every method of etcd, and compares what is served with the table of docs/etcd.md.
func TestMethodsAreDocumented(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		page, err := os.ReadFile("../../../docs/etcd.md")
		if err != nil {
			t.Fatal(err)
		}
		_, conn := watchNode(t, cluster, strongNode())
		for _, service := range []grpc.ServiceDesc{
			pb.KV_ServiceDesc, pb.Watch_ServiceDesc, pb.Lease_ServiceDesc, pb.Cluster_ServiceDesc, pb.Maintenance_ServiceDesc, pb.Auth_ServiceDesc,
		} {
			name := strings.TrimPrefix(service.ServiceName, "etcdserverpb.")
			row := regexp.MustCompile(`(?m)^\| ` + name + ` \| (.*) \|(.*) \|$`).FindStringSubmatch(string(page))
			if row == nil {
				t.Errorf("docs/etcd.md has no row for %s", name)
				continue
			}
			served, others := row[1], row[2]
			for _, s := range service.Streams {
				if !strings.Contains(served, "`"+s.StreamName+"`") {
					t.Errorf("docs/etcd.md does not say that %s is served", s.StreamName)
				}
			}
			for _, m := range service.Methods {
				// An empty request suffices to find out whether the method is
				// implemented.
				err := conn.Invoke(t.Context(), "/"+service.ServiceName+"/"+m.MethodName, &pb.StatusRequest{}, &pb.StatusResponse{})
				refused := status.Code(err) == codes.Unimplemented
				if strings.Contains(served, "`"+m.MethodName+"`") == refused || strings.Contains(others, "`"+m.MethodName+"`") != refused {
					t.Errorf("%s: got %v, and docs/etcd.md says something else", m.MethodName, err)
				}
			}
		}
	})
}
