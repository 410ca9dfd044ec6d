package doctor

import (
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/health"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// Notes returns what an operator should know about a setup that works. Unlike the problems, which
// [Diagnose] has returned, notes do not make doctor fail. Notes performs no I/O.
func Notes(e *Survey, problems []problem.Problem) []problem.Problem {
	var voters []problem.Problem
	if !slices.ContainsFunc(problems, func(p problem.Problem) bool { return p.Code == problem.FewServers }) {
		voters = e.checkVoterCounts()
	}
	return slices.Concat(voters, e.checkSettings(), e.checkDNS())
}

// defaultVoters is the configured size of a group whose server is too old to report it.
const defaultVoters = 3

// checkVoterCounts reports the Raft groups that tolerate fewer failures than configured, because
// the cluster lacks servers. It counts voters, so it does not matter how the servers were lost. A
// cluster that is known to have had only one server was not meant to tolerate a failure.
func (e *Survey) checkVoterCounts() (all []problem.Problem) {
	h := e.Cluster.Health
	if h == nil || len(h.Problems) > 0 || e.servers < 2 {
		return nil
	}
	type size struct{ voters, wanted int }
	var sizes []size
	groups := make(map[size][]*health.Group)
	for _, g := range h.Groups {
		s := size{countVoters(g), g.WantedVoters}
		if s.wanted == 0 && s.voters == defaultVoters-1 { // two is not a valid configured size
			s.wanted = defaultVoters
		}
		if s.voters >= s.wanted {
			continue
		}
		if groups[s] == nil {
			sizes = append(sizes, s)
		}
		groups[s] = append(groups[s], &health.Group{Name: g.Name, Keyspaces: g.Keyspaces})
	}
	how := "start nodes with --server and --join"
	if d := e.Cluster.Diagnosis; d != nil && !d.CertificateEnds.IsZero() {
		how = "'meshkv join-token --server' prints the command"
	}
	for _, s := range sizes {
		fatal := (s.voters-1)/2 + 1
		all = append(all, newProblem(problem.FewServers, nil,
			fmt.Sprintf("only %d of %d voters hold %s, so the loss of %s would cost the quorum", s.voters, s.wanted, health.Describe(groups[s]), display.Plural(fatal, "server")),
			fmt.Sprintf("add servers until there are %d: %s", s.wanted, how)))
	}
	return all
}

func countVoters(g client.GroupHealth) (n int) {
	for _, r := range g.Replicas {
		if r.Voter {
			n++
		}
	}
	return n
}
