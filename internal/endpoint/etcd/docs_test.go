package etcd_test

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// TestMethodsAreDocumented calls every method of etcd, and compares what is served with the table of docs/etcd/api.md.
func TestMethodsAreDocumented(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		page, err := os.ReadFile("../../../docs/etcd/api.md")
		if err != nil {
			t.Fatal(err)
		}
		_, conn := watchNode(t, cluster, strongNode())
		services := protoadapt.MessageV2Of(&pb.RangeRequest{}).ProtoReflect().Descriptor().ParentFile().Services()
		for i := range services.Len() {
			service := services.Get(i)
			name := string(service.Name())
			row := regexp.MustCompile(`(?m)^\| ` + name + ` \| (.*) \|(.*) \|$`).FindStringSubmatch(string(page))
			if row == nil {
				t.Errorf("docs/etcd/api.md has no row for %s", name)
				continue
			}
			served, others := row[1], row[2]
			for j := range service.Methods().Len() {
				m := service.Methods().Get(j)
				quoted := "`" + string(m.Name()) + "`"
				if m.IsStreamingServer() {
					if !strings.Contains(served, quoted) {
						t.Errorf("docs/etcd/api.md does not say that %s is served", m.Name())
					}
					continue
				}
				// An empty request suffices to find out whether the method is
				// implemented.
				err := conn.Invoke(t.Context(), fmt.Sprintf("/%s/%s", service.FullName(), m.Name()), &pb.StatusRequest{}, &pb.StatusResponse{})
				refused := status.Code(err) == codes.Unimplemented
				if strings.Contains(served, quoted) == refused || strings.Contains(others, quoted) != refused {
					t.Errorf("%s: got %v, and docs/etcd/api.md says something else", m.Name(), err)
				}
				if refused && !strings.Contains(err.Error(), "meshkv does not serve") {
					t.Errorf("%s: got %v, want an error with advice", m.Name(), err)
				}
			}
		}
	})
}
