package commands

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// A revoked node exits in the middle of writes. It is still refused after all nodes
// have restarted, even from an old copy of its disk. A new join token readmits it.
func TestRevokedNode(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		one := bed.startSecured("host-1")
		two := bed.newAgent("host-2", one.joinLine("--server")).start()
		three := bed.newAgent("host-3", one.joinLine())
		three.start().awaitAlive(3)
		bed.must("put", "net/before", "1", "--addr", three.socket())
		bed.must("wait", "--synced", "net", "--addr", three.socket(), "--timeout", "60s")
		three.stop()
		copied := bed.newAgent("host-3")
		if err := os.CopyFS(copied.dir, os.DirFS(three.dir)); err != nil {
			t.Fatal(err)
		}
		three.join = nil
		three.start().awaitAlive(3)

		wrote := make(chan struct{})
		go func() {
			defer close(wrote)
			for bed.meshkv("put", "net/while", "1", "--addr", three.socket()).code == 0 {
				time.Sleep(time.Millisecond)
			}
		}()
		bed.must("revoke", "host-3", "--addr", one.socket())
		refused := func(a *testAgent) {
			t.Helper()
			if code := a.exitCode(); code != codeDenied || !strings.Contains(a.log.String(), "revoked") {
				t.Errorf("%s ended with code %d\n%s", a.name, code, a.log)
			}
		}
		refused(three)
		<-wrote
		for _, a := range []*testAgent{one, two} {
			a.stop()
			a.start()
		}
		one.awaitAlive(2)
		for _, a := range []*testAgent{three, copied} { // the copied disk has no record of the revocation until a peer sends it
			if a.tryStart() {
				t.Logf("%s started", a.dir)
			}
			refused(a)
		}
		if _, err := os.Stat(filepath.Join(three.dir, "security", "revoked")); err != nil {
			t.Error(err)
		}
		one.awaitAlive(2)

		three.join = []string{one.joinLine()}
		three.start().awaitAlive(3)
		if got := bed.must("get", "net/before", "--addr", three.socket()); got != "1\n" {
			t.Errorf("its data: got %q", got)
		}
	})
}
