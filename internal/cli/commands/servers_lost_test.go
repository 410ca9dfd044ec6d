package commands

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// Clients of the other nodes keep working when all servers are lost. A node started
// with a copy of authority.pem becomes a server that can enroll nodes and clients.
func TestAllServersAreLost(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		one := bed.startSecured("host-1")
		two := bed.newAgent("host-2", one.joinLine("--server")).start()
		three := bed.newAgent("host-3", one.joinLine()).start()
		one.awaitAlive(3)
		authority := filepath.Join(t.TempDir(), "authority.pem")
		text, err := os.ReadFile(filepath.Join(one.dir, "security", "authority.pem"))
		if err == nil {
			err = os.WriteFile(authority, text, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		web := strings.TrimSpace(bed.must("token", "web", "--read", "net", "--write", "net", "-o", "raw", "--addr", one.socket()))
		nodetest.Await(t, "host-3 knows the client", func() bool {
			return bed.command("ls", "net", "--addr", "https://"+three.http).withEnv(map[string]string{accessTokenEnv: web}).run().code == codeOK
		})
		working := three.startSteadyClient(web)
		working.awaitProgress(t)
		for _, a := range []*testAgent{one, two} {
			a.kill()
		}
		three.awaitStatus("host-1", client.MemberFailed)
		three.awaitStatus("host-2", client.MemberFailed)
		working.awaitProgress(t)
		three.startSteadyClient(web).awaitProgress(t) // opens a new connection
		if r := bed.meshkv("token", "more", "--read", "net", "--addr", three.socket()); r.code != codeUnavailable {
			t.Errorf("a new token: got %+v, want code %d", r, codeUnavailable)
		}

		four := bed.newAgent("host-4", three.bind)
		four.flags = []string{"--authority", authority}
		four.start().awaitAlive(2)
		bed.must("token", "more", "--read", "net", "--addr", four.socket())
		bed.newAgent("host-5", four.joinLine()).start().awaitAlive(3)
	})
}
