package node

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
)

// quorumAfter is for how long a Raft group must be without a leader until that is no election.
const quorumAfter = 5 * time.Second

// A stall is strong keyspaces that take no writes.
type stall struct {
	group   string   // the first of those that stall together
	spaces  []string // without the catalog
	silent  []string // voters that do not answer
	answers []string // and those that do
}

// quorumWarnings are about strong keyspaces without a majority. A server goes by its Raft groups, another node by which
// servers are alive.
func (s *strongs) quorumWarnings(now time.Time) (all []warning) {
	alive := make(map[string]bool)
	for _, m := range s.n.mesh.Members() {
		alive[m.Name] = lives(m)
	}
	var stalls []stall
	served := make(map[string]bool)
	for _, g := range s.groups() {
		s := stall{group: g.Name}
		for _, k := range g.Keyspaces {
			served[k.Name] = true
			if k.Name != host.System {
				s.spaces = append(s.spaces, k.Name)
			}
		}
		if g.Quorum || now.Sub(g.Since) < quorumAfter {
			continue
		}
		for _, m := range g.Members {
			if m.Voter {
				s.voter(m.Server, alive[m.Server])
			}
		}
		stalls = append(stalls, s)
	}
	if now.Sub(s.n.started) < quorumAfter { // others have not been met yet
		return stallWarnings(stalls)
	}
	s.entries.Range(func(name string, e host.Entry) bool {
		if e.Keyspace.Removed || e.Keyspace.Shared || served[name] || name == host.System {
			return true
		}
		s := stall{group: name, spaces: []string{name}}
		for _, m := range e.Keyspace.Members {
			if !m.Learner {
				s.voter(m.Server, alive[m.Server])
			}
		}
		if len(s.silent) >= len(s.answers) && len(s.silent) > 0 {
			stalls = append(stalls, s)
		}
		return true
	})
	return stallWarnings(stalls)
}

func (s *stall) voter(server string, alive bool) {
	if alive {
		s.answers = append(s.answers, server)
	} else {
		s.silent = append(s.silent, server)
	}
}

// stallWarnings is one for all keyspaces that stall because of the same servers.
func stallWarnings(stalls []stall) (all []warning) {
	slices.SortFunc(stalls, func(a, b stall) int { return strings.Compare(a.group, b.group) })
	var causes []string
	by := make(map[string]*stall)
	for _, s := range stalls {
		slices.Sort(s.silent) // the same for all nodes that say so
		cause := strings.Join(s.silent, " ")
		had := by[cause]
		if had == nil {
			causes = append(causes, cause)
			by[cause] = &s
			continue
		}
		had.spaces = append(had.spaces, s.spaces...)
	}
	for _, cause := range causes {
		s := by[cause]
		slices.Sort(s.spaces)
		text := "strong keyspaces can be neither created nor changed"
		if len(s.spaces) > 0 {
			text = fmt.Sprintf("no writes to strong keyspaces (%s)", names(s.spaces))
		}
		if len(s.silent) == 0 { // others may have a leader
			text += fmt.Sprintf(" at this node, which finds no leader though their servers are alive: look for a firewall between these (%s)", names(s.answers))
		} else {
			text += fmt.Sprintf(": their majority is gone, since there is no answer from %s. Start what is down, or mend the network to it", names(s.silent))
			if len(s.answers) > 0 {
				lost := s.group
				if len(s.spaces) > 0 {
					lost = s.spaces[0] // with all that are in its log
				}
				text += fmt.Sprintf("; only if it is lost for good: 'meshkv keyspace recover %s --survivor %s'", lost, s.answers[0])
			}
		}
		all = append(all, warning{"majority " + cause, text})
	}
	return all
}
