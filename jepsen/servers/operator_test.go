//go:build linux && integration

package servers

// These tests perform a few operator procedures with real processes and the real
// command line. TestRandomOperator in jepsen/plans covers their combinations.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/operator"
	"github.com/meshkv/meshkv/jepsen/history"
	"github.com/meshkv/meshkv/jepsen/job"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// A site is a cluster with a strong keyspace, and its operator.
type site struct {
	*lab.Cluster
	t   *testing.T
	ctx context.Context
}

// startSite starts three servers on loopback. The test runs in parallel with others.
func startSite(t *testing.T) *site {
	t.Helper()
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute) // only a hang reaches it
	t.Cleanup(cancel)
	s := &site{newCluster(t, 3, true), t, ctx}
	startWithKeyspace(t, ctx, s.Cluster, 3)
	s.must(s.Nodes[0], "wait", "--safe-to-stop", "--timeout", "1m")
	return s
}

// meshkv runs a command against a node, and returns its output and exit code.
func (s *site) meshkv(at *lab.Node, args ...string) (output string, code int) {
	s.t.Helper()
	cmd := exec.CommandContext(s.ctx, sharedBinary.Path(s.t), append(args, "--addr", at.API)...)
	out, err := cmd.CombinedOutput()
	if err != nil && !errors.As(err, new(*exec.ExitError)) {
		s.t.Fatal(err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

func (s *site) must(at *lab.Node, args ...string) {
	s.t.Helper()
	if out, code := s.meshkv(at, args...); code != 0 {
		s.t.Fatalf("at %s: meshkv %s: exit %d\n%s", at.Name, strings.Join(args, " "), code, out)
	}
}

func (s *site) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// startEmpty starts a stopped node with an empty directory and its original flags.
func (s *site) startEmpty(n *lab.Node) {
	s.t.Helper()
	s.check(os.RemoveAll(n.Data()))
	s.check(s.Start(n))
}

// awaitDoctor repeats "meshkv doctor" until done accepts its result.
func (s *site) awaitDoctor(at *lab.Node, what string, done func(output string, code int) bool) {
	s.t.Helper()
	s.check(s.Await(s.ctx, []*lab.Node{at}, servingTimeout, what, func(*lab.Node) (bool, error) {
		if out, code := s.meshkv(at, "doctor"); !done(out, code) {
			return false, fmt.Errorf("doctor: exit %d\n%s", code, out)
		}
		return true, nil
	}))
}

func (s *site) awaitHealthy(at *lab.Node) {
	s.t.Helper()
	s.awaitDoctor(at, "report a healthy cluster", func(_ string, code int) bool { return code == 0 })
}

// longestPause returns the longest time between two successful operations of a job.
func longestPause(j *job.Job) (longest time.Duration) {
	ops := slices.DeleteFunc(j.Ops(), func(o history.Op) bool { return o.Outcome != history.OK })
	for i := 1; i < len(ops); i++ {
		longest = max(longest, ops[i].End-ops[i-1].End)
	}
	return longest
}

// Like a StatefulSet without volumes, the operator replaces each server as soon as the
// previous one is ready. No acknowledged write is lost.
func TestReplaceAllServersByReadiness(t *testing.T) {
	s := startSite(t)
	j := job.Start(t, s.ctx, s.Cluster, keyspace, "strong-set")
	j.Progress(50)
	for _, n := range s.Nodes {
		start := time.Now()
		s.check(n.Stop())
		s.startEmpty(n)
		s.must(n, "wait", "--timeout", "2m")
		t.Logf("replaced %s in %v", n.Name, time.Since(start).Round(time.Millisecond))
	}
	j.Progress(50)
	j.Judge(s.Nodes)
	t.Logf("longest pause: %v", longestPause(j).Round(time.Millisecond))
	s.awaitHealthy(s.Nodes[0])
}

// Two of three servers leave under load, and the last one refuses to. No acknowledged
// write is lost.
func TestServersLeave(t *testing.T) {
	s := startSite(t)
	j := job.Start(t, s.ctx, s.Cluster, keyspace, "strong-set")
	j.Progress(50)
	last := s.Nodes[2]
	for _, n := range s.Others(last) {
		s.must(n, "leave")
		s.check(n.AwaitEnd(s.ctx))
		j.Progress(20)
	}
	if out, code := s.meshkv(last, "leave"); code != 4 || !strings.Contains(out, keyspace) {
		t.Errorf("leave at the last voter: exit %d, want 4 and the name of the keyspace\n%s", code, out)
	}
	j.Progress(20)
	j.Judge([]*lab.Node{last})
}

// Two of three servers return with empty disks. The command that doctor prints restores
// service with the survivor's data, and revisions and fencing tokens keep growing.
func TestRecoverAsDoctorSuggests(t *testing.T) {
	s := startSite(t)
	survivor, lost := s.Nodes[0], s.Nodes[1:]
	ks, err := clientOf(t, s.ctx, survivor).Strong(s.ctx, keyspace)
	s.check(err)
	putAndLock := func(name string) (revision uint64, token client.FencingToken) {
		t.Helper()
		held, err := ks.Lock(s.ctx, name, nil)
		s.check(err)
		version, err := ks.Put(s.ctx, name, nil, nil)
		s.check(err)
		return version.Seq, held.Token()
	}
	revision, token := putAndLock("before")
	s.must(survivor, "get", keyspace+"/before") // a linearizable read ensures that the survivor has the write
	j := job.Of(t, s.ctx, s.Cluster, keyspace, puts())
	j.Progress(50)

	s.check(lab.Kill(lost...))
	for _, n := range lost {
		s.startEmpty(n)
	}
	var advice []string
	s.awaitDoctor(survivor, "suggest a recovery", func(output string, _ int) bool {
		for line := range strings.SplitSeq(output, "\n") {
			for _, args := range operator.SuggestedCommands(line) {
				if args[0] == "recover" {
					advice = args
				}
			}
		}
		// While a server does not answer, the advice is conditional, and recover refuses.
		return advice != nil && !strings.Contains(output, "no answer from")
	})
	s.must(survivor, append(advice, "--yes")...) // there is no terminal on which to confirm
	j.Progress(50)

	s.must(survivor, "get", keyspace+"/before")
	if newRevision, newToken := putAndLock("after"); newRevision <= revision || newToken <= token {
		t.Errorf("revision %d and fencing token %d follow %d and %d", newRevision, newToken, revision, token)
	}
	s.must(survivor, "wait", "--safe-to-stop", "--timeout", "2m")
	s.awaitHealthy(survivor)
}
