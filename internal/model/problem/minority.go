package problem

import (
	"fmt"
	"slices"
	"strings"
)

// CheckOtherSide precedes any advice that would do harm if the unreachable members are running.
const CheckOtherSide = "first check from the other side, because the cluster may be running there: run 'meshkv doctor' on one of the unreachable hosts"

// RemovalAdvice returns the advice to remove a node that does not answer, for an error whose
// source cannot tell which side of a partition it is on. name may be a placeholder.
func RemovalAdvice(name string) string {
	return "This node may be the one that is cut off, so " + CheckOtherSide + ". Only if a node is gone permanently, remove it with 'meshkv force-leave " + name + "'"
}

// removesMembers lists the codes whose fix may be to remove an unreachable member. The fix of
// [Majority] includes [CheckOtherSide] on either side of a partition.
var removesMembers = []Code{Gone, Voter, InitialSync, FailedMembers, RestartRate, SealingStalled}

// IsMinority reports whether the silent members could be the larger side of a partition. The
// reached members include the observer. A member that has announced its stop is in neither count.
func IsMinority(reached, silent int) bool { return silent > 0 && silent >= reached }

// NewMinority returns the problem of a node that reaches only a few of the other members.
func NewMinority(node string, reached, others int, silent string) Problem {
	members := "members"
	if others == 1 {
		members = "member"
	}
	return Problem{
		Code: Minority, Nodes: []string{node},
		Cause: fmt.Sprintf("%s reaches %d of %d other %s, so it may be the one that is cut off", node, reached, others, members),
		Fix:   "check from another host: run 'meshkv doctor' on " + silent,
	}
}

// AddCaution puts [CheckOtherSide] before any advice to remove members, if the observer of the
// problems is in a minority. A missing quorum counts as evidence of that, because the member list
// omits the other side of a partition once its members have been reaped. AddCaution is idempotent.
func AddCaution(all []Problem, inMinority bool) {
	if !inMinority && !slices.ContainsFunc(all, func(p Problem) bool { return p.Code == Majority }) {
		return
	}
	for i, p := range all {
		if slices.Contains(removesMembers, p.Code) && !strings.HasPrefix(p.Fix, CheckOtherSide) && strings.Contains(p.Fix, "meshkv ") {
			all[i].Fix = CheckOtherSide + ". Otherwise " + strings.ToLower(p.Fix[:1]) + p.Fix[1:]
		}
	}
}
