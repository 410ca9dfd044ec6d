//go:build linux

package plans

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/operator"
)

// subjectsOf implements operator.Search.Subjects.
func subjectsOf(p operator.Procedure) (names []string) {
	switch p {
	case operator.MovePrefix:
		return []string{movedFeature}
	case operator.Push, operator.PushBack, operator.Reboot:
		return []string{filesFeature}
	case operator.Drain:
		return []string{discoveryFeature}
	case operator.CopyRedis:
		return []string{redisFeature}
	case operator.RollbackFile, operator.Rejoin:
		return eventualFeatures
	case operator.Mistake, operator.Undo, operator.Rollback, operator.RestoreKeys, operator.Import, operator.Remove, operator.Erase:
		return storedFeatures
	}
	return nil
}

// The names of all features, of those with records in a keyspace, and of those in an eventual one.
var allFeatures, storedFeatures, eventualFeatures []string

func init() {
	for _, f := range newFeatures(nil) {
		allFeatures = append(allFeatures, f.name)
		if f.keyspace != "" {
			storedFeatures = append(storedFeatures, f.name)
		}
		if f.keyspace != "" && (f.keyspace != stateSpace || f.name == movedFeature) {
			eventualFeatures = append(eventualFeatures, f.name)
		}
	}
}

// excludes implements operator.Search.Excludes.
func excludes(p operator.Pair) bool {
	switch operator.Procedure(p.Step) {
	case operator.Restore, operator.OldNode, operator.Recover, operator.RecoverKeyspace: // the checkers of histories allow no loss of acknowledged writes
		return !slices.Contains(allFeatures, p.Workload)
	case operator.WrongClock, operator.Fault + "/" + wrongClock: // expiry relies on a monotonic clock, which virtual time lacks
		return p.Workload == "ttl"
	}
	return false
}

// takeStep executes a step that is not permanent, and checks the features unless a fault lasts.
func (r *faultRun) takeStep(s operator.Step) {
	subjects := subjectsOf(s.Procedure)
	expiring := r.feature("expiring-keys") != nil || r.feature("expiring-sets") != nil
	switch {
	case slices.ContainsFunc(r.plan.Workloads, func(w string) bool { return excludes(operator.Pair{Workload: w, Step: s.Name()}) }):
		r.skip(s, "a workload excludes it")
		return
	case s.Procedure == operator.WrongClock && len(r.nodes) == 1 && expiring:
		r.skip(s, "the manual allows a sole member to take a fast clock for downtime")
		return
	case s.Procedure == operator.WrongClock && s.Has(operator.Live) && expiring:
		r.skip(s, "virtual time lacks the monotonic clock that protects keys from a jump")
		return
	case subjects != nil && r.feature(cmp.Or(s.Kind, subjects[0])) == nil:
		r.skip(s, "the plan lacks its workload")
		return
	}
	r.unverified = append(r.unverified, s)
	skips := len(r.skipped)
	r.dispatch(s)
	for _, w := range r.plan.Workloads {
		// A workload that the step could have acted on counts only if it did; see rewrite.
		if len(r.skipped) == skips && (s.Kind == "" || !slices.Contains(subjects, w)) {
			r.cover(w, s)
		}
	}
	if s.Has(operator.Overlap) || s.Procedure == operator.Backup || s.Procedure == operator.Mistake {
		return
	}
	r.verifyFeatures()
	if s.Target%2 == 1 {
		r.checkFeaturesWork()
	}
	r.unverified = nil
}

// cover records that a step has run beside a workload.
func (r *faultRun) cover(workload string, s operator.Step) {
	r.pairs[operator.Pair{Workload: workload, Step: s.Name()}] = 1
}

func (r *faultRun) dispatch(s operator.Step) {
	if s.Procedure == operator.Fault {
		r.suffer(s)
		return
	}
	r.pacer.burst()
	procedures := map[operator.Procedure]func(operator.Step) (skipped string){
		operator.Mistake: r.makeMistake, operator.Undo: r.repair, operator.Rollback: r.repair, operator.RollbackFile: r.repair,
		operator.RestoreKeys: r.repair, operator.Import: r.repair, operator.Remove: r.removeAndRestore, operator.Erase: r.erase,
		operator.Rejoin: r.rejoin, operator.MovePrefix: r.movePrefix, operator.Push: r.push, operator.PushBack: r.pushBack,
		operator.Reboot: r.reboot, operator.Salvage: r.salvage, operator.Reload: r.reload, operator.Drain: r.drain,
		operator.RotateToken: r.rotateToken, operator.ReleaseLock: r.releaseLock, operator.CopyRedis: r.copyRedis,
		operator.Freeze: r.freeze, operator.DropVoters: r.dropVoters, operator.FailOver: r.failOver, operator.OldNode: r.reviveOldNode,
	}
	if len(r.features) > 0 {
		procedures[operator.Backup], procedures[operator.Restore] = r.save, r.restoreCluster
	}
	procedure, ok := procedures[s.Procedure]
	if !ok {
		procedure = r.changeCluster
	}
	if reason := procedure(s); reason != "" {
		r.skip(s, reason)
	}
}

// changeCluster performs a procedure of the random operator.
func (r *faultRun) changeCluster(s operator.Step) (skipped string) {
	r.endLastingFault() // these procedures wait for a healthy cluster
	if s.Procedure == operator.Recover || s.Procedure == operator.RecoverKeyspace {
		r.awaitRecovery()
		r.saved, r.mistake = nil, nil // a new epoch discards the history
	}
	if destroysDisk(s) || r.anyDiskFaulty() {
		r.allowLoss()
	}
	r.clockWasWrong = r.clockWasWrong || s.Procedure == operator.WrongClock
	r.historyAtRisk = r.historyAtRisk || s.Has(operator.Kill) || s.Procedure == operator.WrongClock || destroysDisk(s)
	r.performAndCheck(s)
	return ""
}

// destroysDisk reports whether a step can lose the writes that only one node has.
func destroysDisk(s operator.Step) bool {
	return slices.Contains([]operator.Procedure{
		operator.Replace, operator.ReplaceAll, operator.Rename, operator.Wipe, operator.Revoke,
		operator.Recover, operator.RecoverKeyspace, operator.Salvage,
	}, s.Procedure)
}

// operatorAt returns the node at which the operator runs a step's commands.
func (r *faultRun) operatorAt(s operator.Step) *managedNode {
	if at := r.target(s); at.running() {
		return at
	}
	if r.contact() == nil {
		r.endLastingFault()
	}
	return r.contact()
}

// awaitRecovery ends all faults, and gives the cluster time to recover.
func (r *faultRun) awaitRecovery() {
	r.endLastingFault()
	end := r.faultsEnd.Add(recoveryTime)
	if slices.ContainsFunc(r.plan.Steps, func(s operator.Step) bool { return s.Kind == "black-hole" }) {
		end = end.Add(10 * time.Second) // a link must last that long after its last stall before it counts
	}
	r.pass(time.Until(end))
}

// attempt runs a command as an operator would. If it fails during a fault, the operator repeats it
// afterwards. If it still fails, the operator follows its advice, and repeats it once more.
func (r *faultRun) attempt(at *managedNode, args ...string) result {
	disturbed := r.disturbed(time.Now())
	res := r.runAtServerIfDenied(at, args...)
	if res.code != codeOK && disturbed {
		r.awaitRecovery()
		res = r.runAtServerIfDenied(at, args...)
	}
	if res.code != codeOK && (r.deleteUnsearchable(res) || r.followError(at, res.stderr)) {
		res = r.runAtServerIfDenied(at, args...)
	}
	return res
}

// runAtServerIfDenied runs a command, and repeats it at a server if its error asks for that.
func (r *faultRun) runAtServerIfDenied(at *managedNode, args ...string) result {
	res := r.run(at, args...)
	if res.code == codeDenied && strings.Contains(res.stderr, "a server") && r.contact() != nil {
		return r.run(r.contact(), args...)
	}
	return res
}

// succeed attempts a command that must succeed in the end.
func (r *faultRun) succeed(at *managedNode, args ...string) result {
	res := r.attempt(at, args...)
	r.require(res)
	return res
}

func (r *faultRun) require(res result) {
	if res.code != codeOK {
		r.failf(operator.Stuck, "in %v: %v", r.unverified, res.err())
	}
}

// workIfBusy starts a round of the features' clients if the step has operator.Busy, and returns a function that awaits it.
func (r *faultRun) workIfBusy(s operator.Step) (finish func() []*write) {
	if s.Has(operator.Busy) {
		return r.startWork(r.clientNodes())
	}
	return r.startWork(nil)
}
