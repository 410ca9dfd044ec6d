package client

import "github.com/meshkv/meshkv/internal/model/problem"

// A Problem is a condition that needs an operator's attention. It has these fields:
//
//   - Code says what kind of problem it is, such as "disk_full". Codes are stable, and
//     docs/reference/warnings.md lists them.
//   - Subject distinguishes problems with the same code. It is typically the name of a
//     member or a keyspace, and may be empty.
//   - Nodes lists the nodes concerned. If it is empty, that is the reporting node.
//   - Cause says what is wrong, and Fix what to do. Both are for people, and their
//     wording may change. Fix is empty if there is no specific advice.
//   - SeenBy lists the nodes that observe the problem. If it is empty, that is the
//     reporting node. Other nodes may see the cluster differently.
//   - AgeSeconds is how long ago the problem was first observed, or 0.
//
// Its String method returns the cause and the fix as one sentence.
type Problem = problem.Problem

// A ProblemCode is the type of the Code of a [Problem].
type ProblemCode = problem.Code

// Problems returns one problem for each entry in s.Warnings. Nodes of version 0.3 or
// earlier report only sentences, so their codes are less specific, and the division
// into cause and fix is a guess. The caller must not modify the result.
func (s Status) Problems() []Problem {
	var d Diagnosis
	if s.Diagnosis != nil {
		d = *s.Diagnosis
	}
	if len(d.Problems) > 0 {
		return d.Problems
	}
	var all []Problem
	for i, sentence := range s.Warnings {
		name := ""
		if i < len(d.Causes) {
			name = d.Causes[i]
		}
		all = append(all, problem.FromWarning(sentence, name))
	}
	return all
}
