package files

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// outcome reports whether a run with Once is over, and its result. While it is not, the error says
// what the run is waiting for.
func (s *syncer) outcome() (over bool, _ error) {
	current, pushed := s.history.Current()
	state, b := s.dir.State(), s.setbacks[current.ID]
	switch {
	case !s.informed:
		return false, unavailablef("the node is down or not in sync with its cluster, so the files may be outdated: %s", cmp.Or(s.warning(), "see 'meshkv status'"))
	case s.problems[readActivity] != nil || state.Switching:
		return true, errors.New(s.warning())
	case !pushed:
		return true, usererr.Advised(&usererr.Error{Text: fmt.Sprintf("%s has no complete push; check its name, or run 'meshkv files push DIR %[1]s'", s.Source), Cause: client.ErrNotFound})
	case b.failed:
		return true, fmt.Errorf("push %s failed, and the live push is %s: %s", current.ID, cmp.Or(state.Live.ID, "none"), b.reason)
	case state.Live.ID != current.ID:
		return false, unavailablef("push %s is not applied: %s", current.ID, cmp.Or(b.reason, s.warning()))
	case len(s.modified) > 0 || s.reloadErr != nil:
		return !s.awaitsService(), errors.New(s.warning())
	}
	return true, nil
}

// inSync reports whether the node has sent all its pushes, and follows its cluster.
func (c *connection) inSync() bool {
	_, stale := c.pushes.Stale()
	return wait.Closed(c.pushes.Synced()) && !stale
}
