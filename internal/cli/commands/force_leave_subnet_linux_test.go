package commands

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/client"
)

// giveSubnet makes it look as if the named host had joined the network 10.42.0.0/16 with
// the given subnet.
func (bed *testbed) giveSubnet(addr, name string, subnet int) {
	bed.t.Helper()
	bed.must("pool", "overlay-subnets/subnets", "alloc", "--at", fmt.Sprint(10<<24|42<<16|subnet<<8), "--size", "256", "--label", name, addr)
	bed.must("put", "overlay/hosts/"+name, fmt.Sprintf(`{"name":%q,"subnet":"10.42.%d.0/24","token":1,"underlay":"192.0.2.1","mtu":1450,`+
		`"network":{"range":"10.42.0.0/16","subnet_bits":24,"vni":42,"port":4789}}`, name, subnet), addr)
}

func TestForceLeaveFreesSubnetThroughEveryAPI(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.startServer("host-1")
		addr := "--addr=" + server.http
		ctx, c := server.connect()
		if err := c.ForceLeave(ctx, "reaped"); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("an unknown name without a network: got %v", err)
		}
		if got := bed.must("keyspace", "ls", addr); strings.Contains(got, "overlay") {
			t.Errorf("force-leave has created a keyspace:\n%s", got)
		}
		bed.must("net", "init", "10.42.0.0/16", addr)
		for i, name := range []string{"by-go", "by-http", "host-1"} {
			bed.giveSubnet(addr, name, i)
		}
		for name, want := range map[string]error{"by-go": nil, "unknown": client.ErrNotFound, "host-1": client.ErrBadRequest} {
			if err := c.ForceLeave(ctx, name); !errors.Is(err, want) {
				t.Errorf("ForceLeave(%s) = %v, want %v", name, err, want)
			}
		}
		resp, err := bed.httpClient(server.http).Post("http://localhost/v1/members/by-http/force-leave", "", nil)
		if err != nil {
			t.Fatal(err)
		}
		if resp.Body.Close(); resp.StatusCode != http.StatusOK {
			t.Errorf("over HTTP: got %s", resp.Status)
		}
		for _, list := range [][]string{{"ls", "overlay", addr}, {"pool", "overlay-subnets/subnets", "ls", addr}} {
			if got := bed.must(list...); strings.Contains(got, "by-") || !strings.Contains(got, "host-1") {
				t.Errorf("%s must list only the live host:\n%s", list, got)
			}
		}
	})
}

// Without a quorum, force-leave removes all members, and fails for those that have a subnet.
func TestForceLeaveWithoutQuorumKeepsSubnet(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.startServer("host-1")
		survivor := bed.newAgent("survivor", server.bind).start()
		addr := "--addr=" + survivor.http
		others := []*testAgent{bed.newAgent("host-2", server.bind).start(), bed.newAgent("host-3", server.bind).start()}
		survivor.awaitAlive(4)
		bed.must("net", "init", "10.42.0.0/16", addr)
		bed.giveSubnet(addr, "host-2", 0)
		for _, a := range append(others, server) {
			a.kill()
			survivor.awaitStatus(a.name, "failed")
		}
		r := bed.meshkv("force-leave", "host-2", "host-3", "--timeout=1s", "-o", "raw", addr)
		if r.code != codeUnavailable || r.stdout != "host-3\n" || !strings.Contains(r.stderr, "host-2: ") || !strings.Contains(r.stderr, "was not freed") {
			t.Errorf("got %+v", r)
		}
		survivor.awaitStatus("host-2", "left")
		bed.must("get", "overlay/hosts/host-2", addr)

		server.start()
		bed.awaitOutput("host-2\n", "force-leave", "host-2", "-o", "raw", addr)
		if r := bed.meshkv("get", "overlay/hosts/host-2", addr); r.code != codeNotFound {
			t.Errorf("the record of host-2 after the quorum has returned: %+v", r)
		}
	})
}
