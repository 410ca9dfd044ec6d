package commands

import (
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// securedTrio starts two servers and a plain member of a secured cluster.
func (bed *testbed) securedTrio() (one, two, member *testAgent) {
	bed.t.Helper()
	one = bed.startSecured("host-1")
	two, member = bed.newAgent("host-2", one.joinLine("--server")).start(), bed.newAgent("host-3", one.joinLine()).start()
	for _, a := range []*testAgent{one, two, member} {
		a.awaitAlive(3)
	}
	nodetest.Settle(5 * time.Second)
	return one, two, member
}

// rejoin starts a stopped agent with a new join token of a server.
func (a *testAgent) rejoin(server *testAgent, flags ...string) *testAgent {
	a.t.Helper()
	a.join = []string{server.joinLine(flags...)}
	return a.start()
}

func TestOverlappingRotations(t *testing.T) {
	for name, finishFirst := range map[string]bool{"rejoin first": false, "finish first": true} {
		t.Run(name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				one, two, member := bed.securedTrio()
				two.stop()
				bed.must("ca", "rotate", "--renew", "--addr", one.socket())
				nodetest.Settle(10 * time.Second)
				member.stop()
				one.stop()
				bed.must("ca", "rotate", "--renew", "--addr", two.start().socket())
				one.start()
				member.start().awaitAlive(3)
				nodetest.Settle(time.Minute)
				finish := []string{"ca", "rotate", "--finish", "--addr", one.socket()}
				wantResult(t, bed.meshkv(finish...), codeConflict, "host-2", "join token from this server")

				two.stop()
				two.join = []string{one.joinLine("--server", "--valid", "1s")}
				nodetest.Settle(time.Hour)
				two.start().awaitAlive(3) // an expired token does not keep the node from starting
				two.stop()
				if finishFirst {
					one.awaitStatus("host-2", client.MemberFailed)
					bed.must(finish...)
				}
				two.rejoin(one, "--server").awaitAlive(3)
				if !finishFirst {
					bed.must(finish...)
				}
				nodetest.Settle(time.Minute)
				two.awaitAlive(3)
				bed.must("ca", "rotate", "--renew", "--addr", two.socket())
			})
		})
	}
}

func TestRotationAfterLossOfItsServer(t *testing.T) {
	for name, rotate := range map[string]string{"renewal": "ca rotate --renew", "theft": "ca rotate"} {
		t.Run(name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				one, two, member := bed.securedTrio()
				at := func(a *testAgent, line string) result {
					return bed.meshkv(append(strings.Fields(line), "--addr", a.socket())...)
				}
				at(one, "token web --read config").expect(t, codeOK, "")
				at(one, "token gone --read config").expect(t, codeOK, "")
				nodetest.Settle(time.Second)
				two.stop() // so that it does not fetch the new key
				at(one, rotate).expect(t, codeOK, "")
				at(one, "token rm gone").expect(t, codeOK, "")
				member.stop()
				member.rejoin(one).awaitAlive(2)
				nodetest.Settle(5 * time.Second)
				one.kill()
				two.start().awaitStatus("host-3", client.MemberAlive)
				member.awaitStatus("host-1", client.MemberFailed)
				nodetest.Settle(10 * time.Second)

				member.stop() // it does not learn of the second rotation
				at(two, rotate).expect(t, codeOK, "")
				member.rejoin(two).awaitAlive(2)
				at(two, "ca rotate --finish").expect(t, codeOK, "")
				nodetest.Settle(time.Minute)
				member.awaitAlive(2)
				if clients := at(member, "token -o raw"); clients.stdout != "web\n" {
					t.Errorf("got the clients %+v, want only web", clients)
				}
			})
		})
	}
}

func TestSimultaneousRotationsStartOne(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		one, two, _ := bed.securedTrio()
		second := bed.command("ca", "rotate", "--renew", "--addr", two.socket()).start()
		bed.must("ca", "rotate", "--renew", "--addr", one.socket())
		wantResult(t, second.wait(), codeConflict, "has not been finished")
	})
}

func TestRotationContinuesAtItsServer(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		one, two, _ := bed.securedTrio()
		bed.must("ca", "rotate", "--addr", one.socket())
		nodetest.Settle(5 * time.Second)
		wantResult(t, bed.meshkv("ca", "rotate", "--addr", one.socket()), codeConflict, "enroll every other node again")
		wantResult(t, bed.meshkv("ca", "rotate", "--addr", two.socket()), codeDenied, "has replaced this server's CA")
		one.kill()
		two.awaitStatus("host-1", client.MemberFailed)
		wantResult(t, bed.meshkv("ca", "rotate", "--renew", "--addr", two.socket()), codeDenied, "run 'meshkv ca rotate' here")
	})
}
