//go:build linux

package plans

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/operator"
)

// A snapshot holds the models of all features at one time.
type snapshot map[*operator.Register]operator.Register

func (r *faultRun) snapshot() snapshot {
	s := make(snapshot)
	for _, f := range r.features {
		for _, model := range f.model {
			s[model] = *model
		}
	}
	return s
}

// of returns the earlier state of a key.
func (s snapshot) of(model *operator.Register) *operator.Register {
	if then, ok := s[model]; ok {
		return &then
	}
	return operator.NewRegister()
}

// A savePoint is a state that a repair can return to. It has a backup, and an export of each keyspace.
type savePoint struct {
	snapshot
	time    string
	movedTo string // the keyspace that had the keys of movedFeature
	// leftover holds the values that an earlier move had left in configSpace, if movedTo is stateSpace.
	leftover map[*operator.Register]string
	// carried holds the values that the moves since then have copied.
	carried map[*operator.Register]operator.Values
}

// A mistake is a bad change that has not been repaired.
type mistake struct {
	before, after snapshot
	since, until  string
	exact         bool // all nodes had all earlier writes, and received the mistake at once
	split         bool // it was made in a partition; exact then applies to a keeper on each side
}

// mark returns a time that no write is close to. A sole member cannot notice that its clock is
// wrong, so its operator reads that clock, to which the history's times refer.
func (r *faultRun) mark() string {
	time.Sleep(500 * time.Millisecond)
	defer time.Sleep(500 * time.Millisecond)
	now := time.Now()
	if len(r.nodes) == 1 {
		now = r.nodes[0].sys.Machine.Now()
		r.markedAhead = r.markedAhead || now.After(time.Now())
	}
	return now.UTC().Format(time.RFC3339Nano)
}

func (r *faultRun) exportFile(keyspace string) string {
	return filepath.Join(r.dir, keyspace+".export")
}

// save takes a backup and the exports.
func (r *faultRun) save(s operator.Step) (skipped string) {
	at := r.operatorAt(s)
	r.historyAtRisk = !r.verifyUnlessFaulty()
	r.saved = &savePoint{snapshot: r.snapshot(), time: r.mark()}
	if f := r.feature(movedFeature); f != nil {
		r.saved.movedTo = f.keyspace
	}
	r.backup = &savedBackup{filepath.Join(r.t.TempDir(), "backup"), time.Now().Add(-replicationLag), slices.Clone(r.strong)}
	if r.disturbed(time.Now()) { // the node may lack any of the eventual writes
		r.backup.complete = time.Time{}
	}
	r.succeed(at, "backup", r.backup.path)
	for _, keyspace := range r.featureSpaces().With(stateSpace) {
		export := r.succeed(at, "export", keyspace, fmt.Sprint("--partial=", r.exportIsPartial(keyspace)))
		r.writeFile(r.exportFile(keyspace), export.stdout)
	}
	if r.saved.movedTo == stateSpace {
		r.saved.leftover = r.readLeftover()
	}
	return ""
}

func (r *faultRun) exportIsPartial(keyspace string) bool {
	return slices.ContainsFunc(r.features, func(f *feature) bool { return f.keyspace == keyspace && f.record == unexportedRecord })
}

// scope returns the features that a step's command covers, and the prefix that selects them.
func (r *faultRun) scope(s operator.Step, whole bool) (features []*feature, prefix string) {
	subject := r.feature(s.Kind)
	if !whole {
		return []*feature{subject}, subject.prefix
	}
	return slices.DeleteFunc(slices.Clone(r.features), func(f *feature) bool { return f.keyspace != subject.keyspace }), ""
}

// An effect returns the values that a command may leave in a key whose value is now.
type effect func(f *feature, model *operator.Register, now string) operator.Values

// rewrite adds a command to the models. If the command has failed, or has listed a key as
// skipped, the key may also be unchanged.
func (r *faultRun) rewrite(s operator.Step, features []*feature, res result, e effect) {
	for _, f := range features {
		f.enterScope()
		for key, model := range f.model {
			name := regexp.QuoteMeta(f.prefix+key) + `\b`
			if f.record == pushRecord {
				name = "files rollback"
			}
			listed := regexp.MustCompile(`skip.*` + name).MatchString(res.stdout + res.stderr)
			model.Rewrite(func(now string) operator.Values {
				if listed || res.code != codeOK {
					return e(f, model, now).With(now)
				}
				return e(f, model, now)
			})
		}
		r.cover(f.name, s)
	}
}

// makeMistake deletes a feature's keys, or overwrites them through the feature's own client.
func (r *faultRun) makeMistake(s operator.Step) (skipped string) {
	if r.mistake != nil {
		r.verifyFeatures() // two concurrent mistakes can add up in a counter
	}
	subject, at := r.feature(s.Kind), r.operatorAt(s)
	if at.misconfigured && s.Has(operator.Overwrite) { // its endpoints would write to other keyspaces
		r.endLastingFault()
	}
	m := &mistake{exact: r.verifyUnlessFaulty()}
	m.before, m.since = r.snapshot(), r.mark()
	if s.Has(operator.Overwrite) || subject.record == pushRecord {
		for _, key := range subject.keys() {
			if subject.touch == nil || subject.model[key].Confirmed() {
				w := r.newWrite(subject, at, key)
				w.foreign = true
				w.execute(context.Background())
				r.recordWrite(w)
			}
		}
		r.notef("overwrote the keys of %s at %s", subject.name, at)
		r.cover(subject.name, s)
	} else {
		features, prefix := r.scope(s, s.Has(operator.Whole))
		res := r.attempt(at, "del", "--prefix", "--yes", subject.keyspace+"/"+prefix)
		r.rewrite(s, features, res, func(f *feature, _ *operator.Register, now string) operator.Values {
			if slices.Contains([]recordKind{pushRecord, settingRecord, blockRecord}, f.record) {
				return operator.Values{now}
			}
			return operator.Values{operator.Absent}
		})
	}
	m.until = r.mark()
	r.verifyUnlessFaulty()
	m.after, r.mistake = r.snapshot(), m
	return ""
}

// makeMistakeInPartition has each client write its key twice while the cluster is split. The second write is the
// mistake, so only a history on the client's side has the value to return to.
func (r *faultRun) makeMistakeInPartition(s operator.Step, subject *feature) {
	r.verifyFeatures()
	split := operator.Step{Procedure: operator.Fault, Kind: "split", Target: s.Target}
	f := r.inject(split, r.victims(split, func(*managedNode) bool { return true }), false)
	r.extendFaults(longFault)
	time.Sleep(longFault) // each side now has a keeper, and only anti-entropy can reconcile them
	writeOwnKeys := func() {
		for _, n := range r.clientNodes() {
			w := r.newWrite(subject, n, n.name)
			w.execute(context.Background())
			r.recordWrite(w)
			r.extendFaults(0)
		}
	}
	writeOwnKeys()
	m := &mistake{split: true, exact: !r.historyAtRisk && r.plan.Partial+r.plan.NAT == 0} // otherwise a side may have no history
	m.before, m.since = r.snapshot(), r.mark()
	for model, then := range m.before {
		if final := then.Final(); m.exact && len(final) == 1 {
			then.Confirm(final[0])
			m.before[model] = then
		}
	}
	writeOwnKeys()
	m.until = r.mark()
	f.heal()
	r.extendFaults(0)
	r.cover(subject.name, s)
	r.awaitRecovery()
	r.verifyFeatures()
	m.after, r.mistake = r.snapshot(), m
}

// A policy says how a repair treats the differences from the earlier state.
type policy struct {
	overwrites, deletes bool
	fromExport          bool
	fromBackup          bool
}

// apply returns the values that a key may have after the repair.
func (p policy) apply(f *feature, now string, earlier operator.Values) (results operator.Values) {
	for _, then := range earlier {
		exists := now != operator.Absent
		switch {
		case f.record == typedRecord && (!exists && !p.overwrites || then == operator.Absent && p.overwrites && !p.deletes):
			results = results.With(now, then) // a zero counter or a disabled flag exists, but looks absent
		case exists && (f.record == lockRecord || f.record == blockRecord || !p.overwrites),
			then == operator.Absent && !p.deletes,
			f.record == unexportedRecord && p.fromExport,
			(f.record == settingRecord || f.record == blockRecord) && !p.fromBackup:
			results = results.With(now)
		default:
			results = results.With(then)
		}
	}
	return results
}

// repair reverts a mistake with the step's command.
func (r *faultRun) repair(s operator.Step) (skipped string) {
	subject := r.feature(s.Kind)
	if s.Procedure == operator.RollbackFile && subject.keyspace == stateSpace {
		return "the keyspace is strong"
	}
	moved := r.feature(movedFeature)
	movedOver := moved != nil && r.saved != nil && r.saved.movedTo == stateSpace && moved.keyspace == configSpace
	if r.saved == nil {
		r.save(s)
		r.mistake = nil
	}
	if r.mistake == nil && s.Has(operator.Split) && subject.keyspace != stateSpace && subject.put != nil && !subject.single {
		r.makeMistakeInPartition(s, subject)
	} else if r.mistake == nil {
		r.makeMistake(s)
	}
	if s.Has(operator.Busy) {
		r.work()
		r.verifyUnlessFaulty()
	}
	at, keyspace, saved := r.operatorAt(s), subject.keyspace, r.saved
	usesHistory := s.Procedure == operator.Undo || s.Procedure == operator.Rollback
	features, prefix := r.scope(s, s.Has(operator.Whole) || !usesHistory)
	if movedOver && keyspace == stateSpace && !usesHistory { // the file's keys follow the prefix
		features = append(features, moved)
	}
	p := policy{overwrites: true, deletes: true}
	e := func(f *feature, model *operator.Register, now string) operator.Values {
		if f == moved && movedOver && keyspace == configSpace && !usesHistory {
			return p.apply(f, now, saved.inConfig(model, p))
		}
		return p.apply(f, now, saved.of(model).Visible())
	}
	var res result
	switch s.Procedure {
	case operator.Undo:
		res, e = r.attempt(at, "undo", keyspace+"/"+prefix, "--since", r.mistake.since, "--until", r.mistake.until), r.mistake.undo
		if r.mistake.split && len(r.nodes) == 2 && res.code == codeError && strings.Contains(res.stderr, "was down or cut off") {
			res.code = codeOK // both histories have that gap, but together they have every change, so no key is excused
		}
		if r.mistake.split && r.mistake.exact && strings.Contains(res.stdout, "--late") {
			r.failf(operator.Incomplete, "the undo has skipped writes that a keeper has received in time: %s", res.stdout)
		}
	case operator.Rollback:
		res = r.attempt(at, "keyspace", "rollback", keyspace, "--to", saved.time, "--prefix", prefix)
	case operator.RollbackFile:
		p.fromExport = true
		r.succeed(at, "keyspace", "freeze", keyspace)
		res = r.succeed(at, "keyspace", "rollback", keyspace, r.exportFile(keyspace))
		r.succeed(at, "keyspace", "thaw", keyspace)
	case operator.Import:
		p.fromExport, p.deletes = true, s.Has(operator.Exact) && r.canPrune(keyspace)
		res = r.succeed(at, "import", keyspace, r.exportFile(keyspace), fmt.Sprint("--prune=", p.deletes))
	default:
		wins := "backup"
		p.fromBackup, p.deletes = true, s.Has(operator.Exact)
		if s.Has(operator.Missing) {
			wins, p.overwrites, p.deletes = "missing", false, false
		}
		res = r.succeed(at, "restore", r.backup.path, "--keyspaces", keyspace, "--wins", wins, fmt.Sprint("--exact=", p.deletes))
	}
	// The manual allows a gap in the history. In a strong keyspace, that of a fast clock lasts until its time is reached.
	gap := res.code == codeError && (r.historyAtRisk || r.clockWasWrong && strings.Contains(res.stderr, "a node with a wrong clock"))
	markedByFastClock := res.code == codeUsage && r.markedAhead && strings.Contains(res.stderr, "is in the future")
	if !gap && !markedByFastClock {
		r.require(res)
	}
	r.rewrite(s, slices.DeleteFunc(slices.Clone(features), func(f *feature) bool { return f == moved }), res, e)
	if slices.Contains(features, moved) {
		r.rewriteMoved(s, at, res, e)
	}
	r.saved, r.mistake = nil, nil // a restore starts a new history
	return ""
}

// canPrune reports whether "import --prune" accepts a keyspace's export, which must be complete and have keys.
func (r *faultRun) canPrune(keyspace string) bool {
	export, err := os.ReadFile(r.exportFile(keyspace))
	if err != nil {
		r.t.Fatal(err)
	}
	return !r.exportIsPartial(keyspace) && bytes.Contains(export, []byte(`"key":`))
}

// undo is the effect of undoing the mistake. Later writes stay.
func (m *mistake) undo(f *feature, model *operator.Register, now string) operator.Values {
	before, after := m.before.of(model), m.after.of(model)
	if !slices.Contains(after.Visible(), now) {
		return operator.Values{now}
	}
	results := policy{overwrites: true, deletes: true}.apply(f, now, before.Visible())
	if !m.exact || model.Writes() != after.Writes() {
		return results.With(now)
	}
	return results
}

// restoreCluster restores the whole backup, into the running cluster or a new one.
func (r *faultRun) restoreCluster(s operator.Step) (skipped string) {
	if r.saved == nil {
		r.save(s)
		r.work()
	}
	r.awaitRecovery()
	r.verifyFeatures()
	r.restored = result{}
	r.performAndCheck(s)
	r.admitLocalClients()
	if f := r.feature(movedFeature); f != nil && !s.Has(operator.InPlace) {
		f.locate(r.saved.movedTo)
	}
	r.rewrite(s, r.features, r.restored, func(f *feature, model *operator.Register, now string) operator.Values {
		if !s.Has(operator.InPlace) {
			now = operator.Absent
		}
		p := policy{overwrites: true, deletes: true, fromBackup: true}
		if f.name == movedFeature && f.keyspace == configSpace && r.saved.movedTo == stateSpace {
			return p.apply(f, now, r.saved.inConfig(model, p))
		}
		return p.apply(f, now, r.saved.of(model).Visible())
	})
	r.saved, r.mistake = nil, nil
	return ""
}

// restoreAdvice matches the commands that complete a "keyspace restore".
var restoreAdvice = regexp.MustCompile(`'meshkv (keyspace restore [^']* --(?:nx-keys|late-writes)[^']*)'`)

// removeKeyspace runs "keyspace rm". If a fault leaves the outcome unknown, it follows the advice to check first,
// because a repetition would remove the keyspace that the clients have created since.
func (r *faultRun) removeKeyspace(at *managedNode, keyspace string) {
	if r.disturbed(time.Now()) {
		start := make(map[string]time.Time) // by the clock of each node, since any of them may record the removal
		for _, n := range r.nodes {
			start[n.name] = n.sys.Machine.Now()
		}
		res := r.runAtServerIfDenied(at, "keyspace", "rm", keyspace)
		if res.code == codeOK {
			return
		}
		r.awaitRecovery()
		isThisRemoval := func(k client.RemovedKeyspace) bool {
			since, ok := start[k.Node]
			return ok && k.Name == keyspace && !k.At.Before(since)
		}
		if strings.Contains(res.stderr, "may or may not have been removed") && slices.ContainsFunc(r.listRemoved(at), isThisRemoval) {
			return
		}
	}
	if res := r.attempt(at, "keyspace", "rm", keyspace); res.code != codeNotFound { // a repetition may find it removed
		r.require(res)
	}
}

func (r *faultRun) listRemoved(at *managedNode) []client.RemovedKeyspace {
	var list struct{ Removed []client.RemovedKeyspace }
	if err := json.Unmarshal([]byte(r.succeed(at, "keyspace", "ls", "--removed", "-o", "json").stdout), &list); err != nil {
		r.t.Fatal(err)
	}
	return list.Removed
}

// removeAndRestore removes a keyspace by mistake, and restores it. Its applications must find
// everything again, including what they wrote in between.
func (r *faultRun) removeAndRestore(s operator.Step) (skipped string) {
	features, _ := r.scope(s, true)
	at, keyspace := r.operatorAt(s), features[0].keyspace
	for _, f := range features {
		f.enterScope()
	}
	keepsCopy := func(n *managedNode) bool { return n.server && !n.Full() }
	// The correction of such a clock would end the history period, as the manual says.
	isHoursBehind := func(n *managedNode) bool { return n.sys.Machine != nil && time.Since(n.sys.Machine.Now()) > time.Hour }
	if !slices.ContainsFunc(r.nodes, keepsCopy) || slices.ContainsFunc(r.nodes, isHoursBehind) {
		r.endLastingFault()
		r.pass(time.Until(r.faultsEnd))
	}
	r.removeKeyspace(at, keyspace)
	time.Sleep(time.Second)
	if s.Has(operator.Busy) {
		r.removed = keyspace
		r.work()
		r.removed = ""
		r.checkFenced(at)
	}
	res := r.attempt(at, "keyspace", "restore", keyspace)
	if res.code == codeConflict { // the name has keys again
		res = r.attempt(at, "keyspace", "restore", keyspace, "--wins", "missing")
	}
	r.require(res)
	const maxAdvice = 4 // a node that has just returned may still be saving its writes
	for range maxAdvice {
		m := restoreAdvice.FindStringSubmatch(res.stderr)
		if m == nil {
			break
		}
		if strings.Contains(m[1], "--late-writes") { // it names nodes that must be reachable first
			r.endLastingFault()
			r.pass(max(time.Until(r.faultsEnd), 5*time.Second))
			r.checkDigests(operator.Diverged, featureTimeout, r.nodes, r.featureSpaces())
		}
		res = r.succeed(at, strings.Fields(m[1])...)
	}
	for _, f := range features {
		f.enterScope()
		r.cover(f.name, s)
	}
	r.historyAtRisk = true // the history returns only if its keeper had all writes at the removal
	return ""
}

// namedCopy matches the warning about a key in another keyspace that may have an erased value.
var namedCopy = regexp.MustCompile(`warning: (\S+/\S+) is NOT erased`)

// erase overwrites a key, and erases its past values and the copies that the command names. No data directory may contain the last one.
func (r *faultRun) erase(s operator.Step) (skipped string) {
	f, at := r.feature(s.Kind), r.operatorAt(s)
	secret := operator.Absent
	if model := f.model[staticKey]; model != nil && model.Confirmed() && f.record == plainRecord {
		w := r.newWrite(f, at, staticKey)
		w.execute(context.Background())
		if w.err == nil && len(model.Final()) == 1 && !slices.Contains(r.copied, model.Final()[0]) {
			secret = model.Final()[0]
		}
		r.recordWrite(w)
	}
	erase := func(path string) result { return r.succeed(at, "erase", path, "--yes", "--wait", "30s") }
	for _, named := range namedCopy.FindAllStringSubmatch(erase(f.path(staticKey)).stderr, -1) {
		if strings.Contains(erase(named[1]).stdout, "delete the key and erase again") {
			r.succeed(at, "del", named[1], "--override")
			erase(named[1])
		}
	}
	for _, n := range r.nodes {
		for path, data := range n.disk().Snapshot().Files() {
			if secret != operator.Absent && len(findValue(data, secret)) > 0 {
				r.failf(operator.Incomplete, "%s after %v: the erased value is in %s at %s", f.name, r.unverified, path, n)
			}
		}
	}
	r.cover(f.name, s)
	r.saved, r.mistake = nil, nil // the history is incomplete
	return ""
}

// findValue returns the offsets of a value in a file. It also finds the value in a write-ahead log, which
// XORs its records with a pattern of eight bytes. The value must therefore be much longer than that.
func findValue(data []byte, value string) (offsets []int) {
	const period = 8
	for start := 0; start+len(value) <= len(data); start++ {
		i := period
		for i < len(value) && data[start+i]^value[i] == data[start+i-period]^value[i-period] {
			i++
		}
		if i == len(value) {
			offsets = append(offsets, start)
		}
	}
	return offsets
}
