package operator

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// A DoctorReport is the output of "meshkv doctor -o json".
type DoctorReport struct {
	Well     bool
	Findings []DoctorFinding
	Nodes    []struct {
		Name  string
		Asked bool
	}
}

// A DoctorFinding is one finding of a DoctorReport.
type DoctorFinding struct {
	Code, Problem, Remedy string
	Nodes                 []string
	SeenBy                []string `json:"seen_by"`
}

// A Situation is what the driver knows about a cluster for the whole time that doctor ran.
type Situation struct {
	Running  []string // nodes whose process ran throughout
	Servers  []string // all servers, running or not
	Healthy  []string // nodes that no fault has touched for a while; may be incomplete
	Intact   bool     // no Raft state has ever been deleted
	Reaps    bool     // a partition may outlast --reap-after, so that each side forgets the other
	Degraded string   // why doctor must not say that all is well; empty if it may
}

// Codes of findings.
var (
	// measured findings are doctor's own observations, and so have no node as their witness.
	measured = []string{"unchecked", "clock", "version", "memory", "neighbors", "disk_slow", "disk_unwritable", "net-host"}
	// accusing findings say that something is wrong with their nodes, or with the network between
	// these and the witnesses.
	accusing = []string{"gone", "firewall", "address", "clock", "disk_slow"}
	// destructive commands can lose data if the nodes that they give up are running.
	destructive = []string{"recover", "force-leave", "decommission"}
)

// CheckDoctor returns a violation if the report calls a degraded cluster healthy, claims more than
// its witnesses saw, or gives advice that would lose data. It accepts "X does not answer" from any
// witness that a fault has touched.
func CheckDoctor(r DoctorReport, s Situation) *Violation {
	if r.Well && s.Degraded != "" {
		return Violationf(FalseHealth, "%s", s.Degraded)
	}
	var listed, reached []string
	for _, n := range r.Nodes {
		listed = append(listed, n.Name)
		if n.Asked {
			reached = append(reached, n.Name)
		}
	}
	hasQuorum := !slices.ContainsFunc(r.Findings, func(f DoctorFinding) bool { return f.Code == "majority" })
	hidden := slices.DeleteFunc(slices.Clone(s.Running), func(name string) bool {
		return slices.Contains(reached, name) || s.Reaps && hasQuorum && !slices.Contains(listed, name) // nothing hints at such a node
	})
	for _, f := range r.Findings {
		if why := s.refute(f); why != "" {
			return Violationf(FalseClaim, "%s: %+v", why, f)
		}
		if why := unsafeAdvice(f, len(reached), hidden, hasQuorum); why != "" {
			return Violationf(UnsafeAdvice, "%s: %+v", why, f)
		}
	}
	return nil
}

// refute returns why a finding is false or unfounded, or "".
func (s Situation) refute(f DoctorFinding) string {
	says := func(texts ...string) bool {
		return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(f.Problem, text) })
	}
	allHealthy := len(f.Nodes) > 0 && count(f.Nodes, s.Healthy) == len(f.Nodes) && count(f.SeenBy, s.Healthy) == len(f.SeenBy)
	switch {
	case len(f.SeenBy) == 0 && !slices.Contains(measured, f.Code):
		return "it names no witness"
	case allHealthy && slices.Contains(accusing, f.Code):
		return "no fault touches its nodes or its witnesses"
	case says("any other node", "other nodes", "others reach"):
		return "it speaks for nodes that it does not name"
	case says("was stopped", "were stopped") && count(f.Nodes, s.Running) > 0:
		return "the node is running"
	case says("no server is alive") && count(s.Servers, s.Running) > 0:
		return "a server is running"
	case says("quorum is lost", "Raft state") && s.Intact && 2*count(s.Servers, s.Running) > len(s.Servers):
		return "most servers are running, and none has lost its state"
	}
	return ""
}

// undoCommand matches the harmless form of a destructive command.
var undoCommand = regexp.MustCompile(`meshkv decommission [^']* --undo`)

// unsafeAdvice returns why following a finding's advice could lose data, or "". The hidden nodes
// are running, although doctor has not reached them.
func unsafeAdvice(f DoctorFinding, reached int, hidden []string, hasQuorum bool) string {
	for _, command := range destructive {
		before, _, found := strings.Cut(undoCommand.ReplaceAllString(f.Remedy, ""), "meshkv "+command)
		conditional := strings.Contains(before, "permanently") || strings.Contains(before, "otherwise") || strings.Contains(before, "not return")
		mayBeCutOff := len(hidden) >= max(reached, 1) || command == "recover" && len(hidden) > 0
		switch {
		case !found:
		case !conditional:
			return fmt.Sprintf("%q is its first advice", command)
		case command == "decommission" && hasQuorum: // the Raft groups commit the change, so no write is lost
		case mayBeCutOff && !strings.Contains(before, "check from the other side"):
			return fmt.Sprintf("it suggests %q without a check from the other side, where %v are running", command, hidden)
		}
	}
	return ""
}

// count returns how many of the names are in set.
func count(names, set []string) (n int) {
	for _, name := range names {
		if slices.Contains(set, name) {
			n++
		}
	}
	return n
}
