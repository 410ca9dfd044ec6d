package commands

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// A server that is started by mistake with the name of a live one and an empty data
// directory is not registered, whichever seeds it has. No replica moves or is deleted.
func TestDuplicateServerName(t *testing.T) {
	t.Parallel()
	for _, servers := range []int{3, 5} {
		t.Run(fmt.Sprint(servers, " servers"), func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) { startDuplicates(t, bed, servers) })
		})
	}
}

func startDuplicates(t *testing.T, bed *testbed, servers int) {
	var names, seeds []string
	for i := range servers {
		names = append(names, "s"+strconv.Itoa(i+1))
	}
	server := func(name string, join ...string) *testAgent {
		a := bed.newAgent(name, join...)
		a.flags = []string{"--server", "--bootstrap-servers", strings.Join(names, ",")}
		return a
	}
	var live []*testAgent
	for _, name := range names {
		a := server(name, seeds...).start()
		live, seeds = append(live, a), append(seeds, a.bind)
	}
	for _, a := range live {
		a.awaitAlive(servers)
	}
	at := "--addr=" + live[0].http
	bed.must("keyspace", "create", "locks", "--mode", "strong", "--voters", strconv.Itoa(servers), "--timeout", "60s", at)
	voters := func(keyspace string) (is struct{ Voters []client.StrongVoter }) {
		t.Helper()
		if err := json.Unmarshal([]byte(bed.must("voters", keyspace, "-o", "json", at)), &is); err != nil {
			t.Fatal(err)
		}
		return is
	}
	locks, system := voters("locks"), voters("_system")
	for i := range tier.Size(2, 20) {
		name := names[i%servers]
		join := seeds
		if i%2 == 1 { // a single seed, which may be the server with the same name
			join = seeds[i/2%servers:][:1]
		}
		s := server(name, join...)
		start := time.Now()
		if s.tryStart() {
			s.awaitRegistrationOutcome()
		}
		t.Logf("duplicate of %s with %d of %d seeds ran for %v", name, len(join), servers, time.Since(start))
		if strings.Contains(s.log.String(), "server registered") {
			t.Fatalf("a second %s that joined %v was registered", name, join)
		}
	}
	bed.must("put", "locks/key", "value", "--timeout", "60s", at)
	if now := voters("locks"); !reflect.DeepEqual(now, locks) {
		t.Errorf("voters of locks are %+v, before %+v", now, locks)
	}
	if now := voters("_system"); !reflect.DeepEqual(now, system) {
		t.Errorf("voters of _system are %+v, before %+v", now, system)
	}
	for _, a := range live {
		for _, text := range []string{"changing group membership", "replica ended", "data of a replica deleted"} {
			if strings.Contains(a.log.String(), text) {
				t.Errorf("log of %s: %s", a.name, text)
			}
		}
	}
}

// awaitRegistrationOutcome waits until a server exits, learns whether it is registered,
// or has found no other server for ten seconds, as happens when its only seed has the
// same name. Then it kills the server.
func (a *testAgent) awaitRegistrationOutcome() {
	a.t.Helper()
	if a.log.Until(func(log string) bool {
		return strings.Contains(log, "registered") || strings.Count(log, "waiting for the other bootstrap servers") >= 2
	}) {
		a.kill()
		return
	}
	select {
	case <-a.cmd.Done():
	case <-time.After(time.Second):
		a.t.Fatalf("%s neither exits nor learns whether it is registered", a.name)
	}
}
