package commands

import (
	"errors"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/client"
)

// flagsOf maps each Operation.Option of the client API to its CLI arguments. The test
// substitutes VERSION and CURSOR. An empty string means that the CLI does not offer the
// option.
var flagsOf = map[string]string{
	"Put.TTL": "--ttl 1h", "Put.Ephemeral": "--ephemeral", "Put.Durable": "--durable", "Put.Acks": "--acks all", "Put.IfAbsent": "--if-absent",
	"Put.IfVersion": "--if-version VERSION", "Put.After": "--after VERSION", "Put.Token": "--show-token", "Put.Session": "", "Put.Guard": "--guard 1:lock",
	"Put.HideSiblings": "",
	"Get.Linearizable": "--consistency linearizable", "Get.Local": "--consistency local", "Get.Revision": "--revision 1", "Get.After": "--after VERSION",
	"Get.Token": "--show-token", "Get.Siblings": "--siblings",
	"Delete.Durable": "--durable", "Delete.Acks": "--acks all", "Delete.IfVersion": "--if-version VERSION", "Delete.After": "--after VERSION",
	"Delete.Token": "--show-token",
	"List.Limit":   "--limit 1", "List.After": "--after a", "List.KeysOnly": "-o raw", "List.Seen": "--seen VERSION", "List.Token": "--show-token",
	"List.At": "", "List.Local": "--local", "List.Revision": "--revision 1", "List.Conflicts": "--conflicts",
	"Watch.From": "--from CURSOR", "Watch.UpdatesOnly": "--updates-only", "Watch.Exact": "--from CURSOR --exact", "Watch.Only": "--only put",
	"Watch.Types": "--types register", "Watch.NotMine": "--not-mine",
}

// The CLI exits with code 1 for each option that the keyspace's mode does not support.
func TestOptionsOfEveryMode(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.startServer("s1")
		ctx, n := a.connect()
		bed.must("keyspace", "create", "strong", "--mode", "strong", "--voters", "1", "--timeout", "60s", "--addr", a.http)
		for _, mode := range []client.Mode{client.ModeEventual, client.ModeStrong} {
			for _, o := range client.Offers() {
				name := o.Operation + "." + o.Option
				if flags, known := flagsOf[name]; !known {
					t.Errorf("the test does not know the flag of %s", name)
				} else if flags == "" || o.Operation == "Watch" && o.Refusal(mode) == nil { // an accepted watch would never exit
					continue
				}
				ks, err := n.Keyspace(ctx, string(mode))
				if err != nil {
					t.Fatal(err)
				}
				v, err := ks.Put(ctx, "a", []byte("1"), nil)
				if err != nil {
					t.Fatal(err)
				}
				command := map[string]string{"Put": "put KS/a 2", "Get": "get KS/a", "Delete": "del KS/a", "List": "ls KS", "Watch": "watch KS"}[o.Operation]
				line := strings.NewReplacer("KS", string(mode), "VERSION", v.String(), "CURSOR", "1").Replace(command + " " + flagsOf[name])
				r := bed.meshkv(append(strings.Fields(line), "--addr", a.http, "--timeout", "20s")...)
				refused := ""
				for _, sentinel := range []error{client.ErrNeedsStrong, client.ErrNeedsEventual} {
					if errors.Is(o.Refusal(mode), sentinel) {
						refused = sentinel.Error()
					}
				}
				if refused != "" && (r.code != codeError || !strings.Contains(r.stderr, refused)) {
					t.Errorf("%s: got %+v, want it refused: %s", line, r, refused)
				}
				if e, err := ks.Get(ctx, "a", nil); refused != "" && (err != nil || string(e.Value) != "1") {
					t.Errorf("%s: left %q, %v", line, e.Value, err)
				}
				if needs := strings.Contains(r.stderr, "needs a strong") || strings.Contains(r.stderr, "not offered by"); refused == "" && needs {
					t.Errorf("%s: got %+v, want it to be honored", line, r)
				}
			}
		}
	})
}
