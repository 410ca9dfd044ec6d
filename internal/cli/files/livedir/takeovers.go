package livedir

import "slices"

// A takeover is an entry of the host, and the time of the push that has replaced it.
type takeover struct {
	TimeMs int64 `json:"time_ms"`
	Entry  entry `json:"entry"`
}

// timeMs returns the time of the transition's push.
func (t *transition) timeMs() int64 {
	switch t.id {
	case t.omissions.ID:
		return t.omissions.TimeMs
	case t.state.Fallback.ID:
		return t.state.Fallback.TimeMs
	}
	return t.state.Live.TimeMs
}

// takeOver records that the push replaces an entry of the host.
func (t *transition) takeOver(name string, e entry) {
	if t.pushed[name].Kind == absent {
		return
	}
	all := slices.DeleteFunc(t.ledger.Takeovers[name], func(o takeover) bool { return o.Entry.Source == e.Source })
	if len(all) >= maxVersions {
		all = slices.Delete(all, 1, 2)
	}
	t.ledger.Takeovers[name] = append(all, takeover{t.timeMs(), e})
}

// firstUndone returns the position of the first takeover of a path that a rollback has undone, or -1.
func (t *transition) firstUndone(name string) int {
	return slices.IndexFunc(t.ledger.Takeovers[name], func(o takeover) bool { return t.ownOmissions().Undone.Cover(o.TimeMs) })
}

// undoneTakeovers returns the host's entries that rollbacks give back.
func (t *transition) undoneTakeovers() manifest {
	o, exact, entries := t.ownOmissions(), t.ledger.held(t.version).Displaced, make(manifest)
	for name, all := range t.ledger.Takeovers {
		first := t.firstUndone(name)
		staysExcluded := slices.Contains(o.Kept, name) && !t.handsBack(name) || o.Excluded.Match(name) && !t.ledger.owns(name)
		if first < 0 || o.Pushed[name] != 0 || staysExcluded || t.erases(name) {
			continue
		}
		e := exact[name]
		if exact == nil { // the directory has never held these files
			e = all[first].Entry
		}
		if e.Kind != absent {
			entries[name] = e
		}
	}
	return entries
}

// settleTakeovers forgets the takeovers that the switch has ended, so that no later push restores a file that the
// host has deleted since. An undone takeover of a path that was pushed again now counts from that push.
func (t *transition) settleTakeovers() {
	for name, all := range t.ledger.Takeovers {
		first, againMs := t.firstUndone(name), t.ownOmissions().Pushed[name]
		if t.pushed[name].Kind != absent && againMs == 0 {
			againMs = t.timeMs()
		}
		restored := slices.IndexFunc(all, func(o takeover) bool { return o.Entry.isLeaf() && o.Entry.Source == t.want[name].Source })
		switch {
		case t.erases(name) && t.pushed[name].Kind == absent:
			all = nil
		case first >= 0 && againMs != 0:
			all = append(all[:first], takeover{againMs, all[first].Entry})
		case first >= 0:
			all = all[:first]
		case restored >= 0:
			all = all[:restored]
		}
		t.ledger.Takeovers[name] = all
		if len(all) == 0 {
			delete(t.ledger.Takeovers, name)
		}
	}
}
