package livedir

import (
	"maps"
	"path"
	"slices"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// Omissions are the paths that a push lacks, but that the layout of copies does not simply remove.
type Omissions struct {
	ID     string // of the push
	TimeMs int64  // of the push
	// Excluded paths stay as they are, and belong to the host from then on.
	Excluded plan.Excludes
	// Kept has the files of earlier exclusions, which the host may have missed.
	Kept []string
	// Erased paths lose their pushed contents even if they are excluded, and get the host's originals back.
	Erased []string
	// Undone covers the pushes that rollbacks have undone. The host gets back what they have replaced.
	Undone plan.Spans
	// Pushed has the exceptions: the files of the missed pushes that are not undone, each with the time of the first.
	Pushed map[string]int64
	// OnRemove is set if Kept may be incomplete. The switch then saves each file that it removes, and calls OnRemove.
	OnRemove func(name, savedAs string)
	// OnErasedOriginal, if set, is called for each erased path that gets an original back.
	OnErasedOriginal func(name string)
}

// SetOmissions applies o to the candidates, switches and repairs of the tree o.ID, until the next call.
// A revert therefore has none, and restores exactly what the failed push has replaced.
func (d *Dir) SetOmissions(o Omissions) {
	if c, ok := d.layout.(*copies); ok {
		c.omissions = o
	}
}

// ownOmissions returns the omissions of the transition's tree, or none.
func (t *transition) ownOmissions() Omissions {
	if t.omissions.ID != t.id {
		return Omissions{}
	}
	return t.omissions
}

func (t *transition) erases(name string) bool {
	return slices.ContainsFunc(t.ownOmissions().Erased, func(top string) bool { return plan.Within(name, top) })
}

func (t *transition) excludes(name string) bool {
	o := t.ownOmissions()
	return (o.Excluded.Match(name) || slices.Contains(o.Kept, name)) && !t.erases(name)
}

// releases reports whether an exclusion hands a pushed file over to the host, even if it is erased too.
func (t *transition) releases(name string) bool {
	o := t.ownOmissions()
	excluded := o.Excluded.Match(name) || slices.Contains(o.Kept, name)
	return excluded && t.ledger.owns(name) && t.pushed[name].Kind == absent
}

// keepsEdit reports whether the host has changed a file that the switch releases.
func (t *transition) keepsEdit(name string) bool {
	found := t.disk.at(name)
	return t.releases(name) && found.isLeaf() && !slices.Contains(t.ledger.Owned[name], found.fingerprint())
}

// returningEdits returns the edits that sync has undone only because it had missed the exclusion of their files.
func (t *transition) returningEdits() manifest {
	edits := make(manifest)
	for name, edit := range t.ledger.Edits {
		if t.releases(name) && inspect(t.root, edit.Source).isLeaf() {
			edits[name] = edit
		}
	}
	return edits
}

// reportErasedOriginals lets the user check the originals, which have the secret too on a clone of another host.
func (t *transition) reportErasedOriginals() {
	report := t.ownOmissions().OnErasedOriginal
	for name, original := range t.ledger.Versions[0].Displaced {
		if report != nil && original.Kind == regular && t.erases(name) {
			report(name)
		}
	}
}

// mayExclude reports whether the switch removes a file that an unknown push may have handed over to the host.
func (t *transition) mayExclude(name string) bool {
	return t.ownOmissions().OnRemove != nil && t.pushed[name].Kind == absent && !t.erases(name)
}

// handsBack reports whether a push has taken an excluded file from the host, so that a rollback
// may restore the host's version.
func (t *transition) handsBack(name string) bool {
	_, wasLeft := t.ledger.Left[name]
	return wasLeft && t.ledger.owns(name) && !t.omissions.Excluded.Match(name)
}

// isLeftover reports whether a path has pushed contents that an exclusion has left there.
func (t *transition) isLeftover(name string) bool {
	return slices.Contains(t.ledger.Left[name], t.disk.at(name).fingerprint())
}

func (t *transition) erasesLeftover(name string) bool { return t.erases(name) && t.isLeftover(name) }

// revertsToLeftover reports whether the switch undoes one that has replaced the leftover at a path.
func (t *transition) revertsToLeftover(name string) bool {
	return t.id == t.ledger.Previous && slices.Contains(t.ledger.Left[name], t.ledger.PreviousDisplaced[name].fingerprint())
}

// recordLeftovers notes the excluded files that have pushed contents, unless the host's original had the same.
func (t *transition) recordLeftovers() {
	for _, name := range t.ownOmissions().Kept {
		if _, known := t.ledger.Left[name]; !known && !t.ledger.owns(name) {
			t.ledger.Left[name] = nil // for handsBack at a host that has started after the exclusion
		}
	}
	for name, pushed := range t.ledger.Owned {
		if !t.excludes(name) || !t.disk.at(name).isLeaf() || t.isLeftover(name) {
			continue
		}
		found, original := t.disk.at(name).fingerprint(), t.ledger.Versions[0].Displaced[name].fingerprint()
		left := t.ledger.Left[name]
		if slices.Contains(pushed, found) && found != original {
			left = append(left, found)
		}
		t.ledger.Left[name] = left // even if empty, for handsBack
	}
}

// ForgetEdits makes it final that sync has undone the edits of files, except for the paths that may be excluded.
func (d *Dir) ForgetEdits(excluded func(name string) bool) error {
	c, ok := d.layout.(*copies)
	if !ok || len(c.ledger.Edits) == 0 {
		return nil
	}
	maps.DeleteFunc(c.ledger.Edits, func(name string, _ entry) bool { return !excluded(name) })
	return c.saveLedger()
}

// HasPendingEdit reports whether an edit that was saved under a push may still return; see [Dir.ForgetEdits].
func (d *Dir) HasPendingEdit(id string) bool {
	c, ok := d.layout.(*copies)
	return ok && slices.ContainsFunc(c.ledger.Edits.paths(), func(name string) bool {
		return c.ledger.Edits[name].Source == path.Join(editedPath, id, name)
	})
}

// revertsExclusion reports whether the switch takes back a pushed file that the last one has handed over to the host.
func (t *transition) revertsExclusion(name string) bool {
	_, wasLeft := t.ledger.Left[name]
	return wasLeft && !slices.Contains(t.ledger.HandedBack, name) && t.id == t.ledger.Previous && t.id != "" && t.pushed[name].isLeaf()
}

// recordHandedBack sets ledger.HandedBack, unless the switch is a repair.
func (t *transition) recordHandedBack() {
	if t.id == t.current() {
		return
	}
	t.ledger.HandedBack = slices.DeleteFunc(slices.Sorted(maps.Keys(t.ledger.Left)), func(name string) bool {
		restored := t.want[name].isLeaf() && t.pushed[name].Kind == absent
		return !restored || t.want[name].Source == t.ledger.Edits[name].Source
	})
}

// forgetErased keeps a rollback from changing the erased paths that belong to the host again.
func (t *transition) forgetErased() {
	for _, v := range t.ledger.Versions {
		maps.DeleteFunc(v.Displaced, func(name string, _ entry) bool { return t.erases(name) && !t.ledger.owns(name) })
	}
}
