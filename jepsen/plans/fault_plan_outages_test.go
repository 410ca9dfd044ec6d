//go:build linux

package plans

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/operator"
)

// dropVoters lowers the main keyspace to one voter right after a voter has crashed, before the failure
// is detected. The keyspace must remain writable without the crashed server.
func (r *faultRun) dropVoters(s operator.Step) (skipped string) {
	r.awaitRecovery()
	r.settle()
	voters := r.votingNodes(r.groups(operator.Unavailable)[mainSpace])
	if len(voters) < 3 {
		return "too few voters"
	}
	victim := voters[s.Target%len(voters)]
	r.crash(victim)
	at := r.contact()
	r.awaitStrongWrite(at)
	r.changeVoters(at, "voters", mainSpace, "1")
	r.awaitStrongWrite(at)
	r.start(victim)
	r.awaitReady(victim)
	r.extendFaults(0)
	r.must(at, "voters", mainSpace, strconv.Itoa(len(voters)), "--timeout", procedureTimeout.String())
	r.settle()
	return ""
}

// failOver cuts off the node of a client that has the addresses of all nodes. The client must find the quorum.
func (r *faultRun) failOver(s operator.Step) (skipped string) {
	r.awaitRecovery()
	r.settle()
	first := r.target(s)
	if !r.awaitSafeToStop(first) {
		return "the quorum needs the node"
	}
	addrs := []string{first.addr}
	for _, n := range r.shuffled(s, first) {
		addrs = append(addrs, n.addr)
	}
	c := r.dial(strings.Join(addrs, ","), "")
	defer c.Close()
	write := func(ctx context.Context) error {
		if err := r.load.write(ctx, first.name, c, mainSpace, operator.Strong); err != nil {
			return fmt.Errorf("a strong write by a client that first connected to %s: %w", first, err)
		}
		return nil
	}
	r.retry(operator.Unavailable, maxWritePause, write)
	f := r.inject(operator.Step{Procedure: operator.Fault, Kind: "cut"}, []*managedNode{first}, false)
	r.retry(operator.Unavailable, time.Minute, write)
	f.heal()
	r.extendFaults(0)
	return ""
}

// reviveOldNode restores a backup into a new cluster with the same CA, and then starts an agent of the old
// cluster that has missed the last writes before the backup. The agent must not change the restored data.
func (r *faultRun) reviveOldNode(s operator.Step) (skipped string) {
	agents := r.filter(func(n *managedNode) bool { return !n.server })
	if !r.plan.Secured || len(agents) == 0 || len(r.features) == 0 {
		return "the plan lacks a CA, an agent or a feature"
	}
	r.awaitRecovery()
	r.verifyFeatures()
	old := agents[s.Target%len(agents)]
	r.stop(old)
	r.disconnect(old)
	r.nodes = slices.DeleteFunc(r.nodes, func(n *managedNode) bool { return n == old })
	r.settle()
	for range deleteInterval {
		r.checkFeaturesWork()
	}
	r.save(s)

	ca, err := os.ReadFile(filepath.Join(r.contact().disk().Dir, "security", "authority.pem"))
	if err != nil {
		r.t.Fatal(err)
	}
	r.savedCA = filepath.Join(r.t.TempDir(), "authority.pem")
	if err := os.WriteFile(r.savedCA, ca, 0o600); err != nil {
		r.t.Fatal(err)
	}
	r.restoreCluster(operator.Step{Procedure: operator.Restore})
	r.savedCA = ""
	restored := time.Now()
	for _, n := range r.nodes {
		r.awaitReplica(n, mainSpace)
	}
	r.verifyFeatures()

	r.nodes = append(r.nodes, old)
	r.start(old)
	r.awaitReady(old)
	r.checkMirrorsStayComplete(r.shuffled(s, old), restored)
	r.settle()
	return ""
}

// checkMirrorsStayComplete checks for a while that local reads of the main keyspace return every write from before the given time.
func (r *faultRun) checkMirrorsStayComplete(nodes []*managedNode, before time.Time) {
	for range 10 {
		time.Sleep(time.Second)
		for _, n := range nodes {
			r.retry(operator.Unavailable, featureTimeout, func(ctx context.Context) error {
				lost, err := r.read(ctx, n, mainSpace, before, &client.ListOptions{Local: true})
				if lost != nil {
					panic(lost)
				}
				return err
			})
		}
	}
}
