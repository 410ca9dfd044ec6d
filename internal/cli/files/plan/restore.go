package plan

import "slices"

// A PathReader returns the paths of the files and directories of a push.
type PathReader func(Push) ([]string, error)

// UpTo returns the pushes that are not newer than p.
func (h History) UpTo(p Push) History {
	return slices.DeleteFunc(slices.Clone(h), func(q Push) bool { return q.Compare(p) > 0 })
}

// LastWith returns the newest complete push with the given [Push.Contents].
func (h History) LastWith(contents string) (Push, bool) {
	return h.first(func(p Push) bool { return p.State == Complete && p.Contents() == contents })
}

// Restored returns Push.Restored of the current push. Version 0.5 writes no such list, so its pushes
// inherit the last one, without the paths that they contain.
func (h History) Restored(paths PathReader) ([]string, error) {
	complete := h.complete()
	last := slices.IndexFunc(complete, func(p Push) bool { return p.Restored != nil })
	if last < 0 || len(complete[last].Restored) == 0 {
		return nil, nil
	}
	pushedSince, err := complete[:last].paths(paths)
	return without(complete[last].Restored, pushedSince), err
}

// RestoredByRollback returns the candidates for Push.Restored of a push that has the files of origin.
// Those are the paths that later pushes have introduced, unless they are excluded by now. A path that
// was removed on purpose before origin stays removed.
func (h History) RestoredByRollback(origin Push, excluded func(path string) bool, paths PathReader) ([]string, error) {
	complete := h.complete()
	older := complete.UpTo(origin)
	restoredNow, err := complete.Restored(paths)
	if err != nil {
		return nil, err
	}
	restoredThen, err := older.Restored(paths)
	if err != nil {
		return nil, err
	}
	pushedBefore, err := older.paths(paths)
	if err != nil {
		return nil, err
	}
	pushedSince, err := complete[:len(complete)-len(older)].paths(paths)
	if err != nil {
		return nil, err
	}
	removed := without(pushedBefore, slices.Concat(restoredThen, origin.Kept))
	undone := slices.DeleteFunc(without(slices.Concat(pushedSince, restoredThen), removed), excluded)
	return append(undone, without(restoredNow, removed)...), nil
}

func (h History) complete() History {
	return slices.DeleteFunc(slices.Clone(h), func(p Push) bool { return p.State != Complete })
}

// paths returns the distinct paths of all pushes, those of the newest first.
func (h History) paths(read PathReader) (all []string, _ error) {
	seen := make(map[string]bool)
	for _, p := range h {
		paths, err := read(p)
		if err != nil {
			return nil, err
		}
		for _, name := range paths {
			if !seen[name] {
				seen[name], all = true, append(all, name)
			}
		}
	}
	return all, nil
}

// without returns the paths that are not among the others.
func without(paths, others []string) []string {
	omit := make(map[string]bool, len(others))
	for _, name := range others {
		omit[name] = true
	}
	return slices.DeleteFunc(slices.Clone(paths), func(name string) bool { return omit[name] })
}
