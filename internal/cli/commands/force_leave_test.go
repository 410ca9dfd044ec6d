package commands

import (
	"strings"
	"testing"
)

func TestForceLeaveMany(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		agents := bed.threeAgents()
		one := agents[0]
		four := bed.newAgent("host-4", one.bind).start()
		one.awaitAlive(4)
		for _, a := range []*testAgent{agents[1], agents[2], four} {
			a.kill()
			one.awaitStatus(a.name, "failed")
		}
		r := bed.meshkv("force-leave", "unknown", "host-2", "-o", "raw", "--addr", one.http)
		if r.code != codeNotFound || r.stdout != "host-2\n" {
			t.Errorf("an unknown and a failed member: %+v", r)
		}
		if r := bed.meshkv("force-leave", "--failed", "host-3", "--addr", one.http); r.code != codeUsage {
			t.Errorf("--failed with a name: %+v", r)
		}
		for _, want := range []string{"host-3\nhost-4\n", ""} {
			if got := bed.must("force-leave", "--failed", "-o", "raw", "--addr", one.http); got != want {
				t.Errorf("--failed removed %q, want %q", got, want)
			}
		}
	})
}

func TestForceLeaveFromMinority(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		agents := bed.threeAgents()
		one := agents[0]
		bed.must("put", "app/k", "v", "--acks", "all", "--addr", one.http)
		bed.cluster.Net.Isolate(one.sys.machine.Name())
		one.awaitMatch(`(?s)host-2 +failed.*host-3 +failed`, "members")
		const cautious = `cut off, so (first )?check from the other side.*force-leave`
		one.awaitMatch(cautious, "put", "app/k", "w", "--acks", "all", "--timeout", "1s")
		one.awaitMatch(`no link to any known node.*`+cautious, "status")
		r := one.sys.command("force-leave", "--failed", "--addr", one.http).run()
		if r.code != codeOK || r.stdout != "host-2 was removed\nhost-3 was removed\n" || !strings.Contains(r.stderr, "warning: host-1 reached only 0 of 2 other members") {
			t.Errorf("got %+v", r)
		}
		bed.cluster.Net.Heal()
		one.awaitAlive(3) // as the warning promises
	})
}

func TestLeaveOnTerminate(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		one := bed.newAgent("host-1").start()
		job := bed.newAgent("job", one.bind).withFlags("--leave-on-terminate").start()
		one.awaitAlive(2)
		bed.must("put", "jobs/result", "42", "--addr", job.http)
		job.stop()
		one.awaitStatus("job", "left")
		bed.must("get", "jobs/result", "--addr", one.http)
		bed.must("put", "jobs/next", "1", "--acks", "quorum", "--addr", one.http)
	})
}

// force-leave removes a failed member, and rejects a live or unknown one.
func TestForceLeave(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		agents := bed.threeAgents()
		one, three := agents[0], agents[2]
		if r := bed.meshkv("force-leave", "host-3", "--addr", one.http); r.code != codeUsage || !strings.Contains(r.stderr, "bad request: host-3 is alive at ") || strings.Count(r.stderr, "stop") != 1 {
			t.Errorf("alive: %+v", r)
		}
		if r := bed.meshkv("force-leave", "unknown", "--addr", one.http); r.code != codeNotFound {
			t.Errorf("unknown member: %+v", r)
		}
		three.kill()
		one.awaitStatus("host-3", "failed")
		if r := bed.meshkv("force-leave", "host-3", "--addr", one.http); r.code != codeOK || r.stdout != "host-3 was removed\n" || strings.Contains(r.stderr, "warning") {
			t.Errorf("from the majority: %+v", r)
		}
		one.awaitStatus("host-3", "left")
		agents[1].awaitStatus("host-3", "left")
		if r := bed.meshkv("force-leave", "host-3", "--addr", one.http); r.code != codeOK || r.stderr != "host-3 was no longer a member even before this command\n" {
			t.Errorf("repeated: %+v", r)
		}

		bed.must("put", "net/k", "v", "--addr", one.http)
		if got := bed.must("keyspace", "allow-drops", "net", "--for", "30s", "-o", "raw", "--addr", one.http); got != "net\n" {
			t.Errorf("allow-drops: got %q", got)
		}
		if r := bed.meshkv("keyspace", "allow-drops", "net", "--for", "2h", "--addr", one.http); r.code == codeOK {
			t.Errorf("for two hours: %+v", r)
		}
		if r := bed.meshkv("keyspace", "allow-drops", "none", "--addr", one.http); r.code != codeNotFound {
			t.Errorf("no such keyspace: %+v", r)
		}
	})
}
