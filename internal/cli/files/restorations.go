package files

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// origin returns the earlier push whose files the draft has, if there is one.
func (d *Draft) origin() (plan.Push, bool) {
	if d.content.origin.ID != "" {
		return d.content.origin, true
	}
	return d.snap.Pushes.LastWith(d.record.Contents())
}

// carryRestorations lists in the record the paths at which the hosts must have their own files, so that the
// result on a host does not depend on which pushes it has seen. kept has the paths of earlier exclusions.
func (s *Store) carryRestorations(ctx context.Context, d *Draft, kept []string) error {
	paths := s.pathsOf(ctx)
	restored, err := d.snap.Pushes.Restored(paths)
	if origin, ok := d.origin(); err == nil && ok && origin.ID != d.record.Base {
		excluded := plan.Push{Excludes: d.content.excludes, Kept: kept}
		restored, err = d.snap.Pushes.RestoredByRollback(origin, excluded.Leaves, paths)
	}
	if err != nil {
		return err
	}
	fitting, dropped := plan.AbsentPaths(restored, d.content.index)
	d.record.Restored = append([]string{}, fitting...)
	if len(dropped) > 0 && len(d.linkedHosts()) < len(d.snap.Hosts) {
		d.Notes = append(d.Notes, "warning: the push cannot list this many restored paths, so a host that has never had these contents may leave its own version of these files under originals/ in its state directory: "+plan.ListNames(dropped))
	}
	return nil
}

// pathsOf returns a PathReader that reads each distinct index once. A push whose index is lost has
// no paths, because a superseded push must not hold up a newer one.
func (s *Store) pathsOf(ctx context.Context) plan.PathReader {
	known := make(map[string][]string)
	return func(p plan.Push) ([]string, error) {
		if paths, ok := known[p.Contents()]; ok {
			return paths, nil
		}
		index, err := s.fetchIndex(ctx, make(plan.Chunks), p)
		if err != nil && !errors.Is(err, errMissingChunk) {
			return nil, fmt.Errorf("read push %s: %w", p.ID, err)
		}
		paths := slices.Clone(index.Dirs())
		for _, f := range index.Files {
			paths = append(paths, f.Path)
		}
		known[p.Contents()] = paths
		return paths, nil
	}
}
