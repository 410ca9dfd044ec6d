package files

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

const reportActivity = "report"

func (s *syncer) report(ctx context.Context) {
	r := s.newReport()
	if s.Metrics != nil {
		s.Metrics.latest.Store(&sample{s.Source, r, s.dir.State().Live.TimeMs, s.applied, s.rejected, len(s.problems)})
	}
	if s.conn == nil || ctx.Err() != nil {
		return
	}
	name := s.conn.host
	s.note(reportActivity, s.conn.publish(ctx, r))
	if s.conn.host != name && name == s.conn.wanted {
		s.Logger.Warn("another directory has this host's name; choose one with --host", "taken", name, "host", s.conn.host)
	}
}

func (s *syncer) newReport() plan.Report {
	state := s.dir.State()
	live := state.Live
	r := plan.Report{Format: plan.Format, Live: live.ID, Dir: s.dir.Path(), Copy: s.Disk.Copy, Once: s.Once, Modified: len(s.modified), Warning: truncate(s.warning())}
	r.Refused, r.NeedsReload = s.dir.Refused(), s.dir.NeedsReload()
	if live.State == plan.Staged && live.Service != "" && !s.health.verified {
		r.Verifying, r.Unhealthy, r.Drained = true, truncate(s.health.latest.problem), s.health.latest.drained
		r.ExtraWaitMs = s.health.extraWait.Milliseconds()
	}
	if s.reloadErr != nil && s.dir.NeedsReload() && live.State == plan.Complete { // the service has not loaded these files
		r.Skipped, r.Failed, r.Reason = live.ID, true, truncate("the reload failed: "+s.reloadErr.Error())
	}
	newest := live
	for _, b := range s.setbacks {
		if b.push.ID != "" && b.push.Compare(newest) >= 0 {
			newest, r.Skipped, r.Failed, r.Reason = b.push, b.push.ID, b.failed, b.reason
		}
	}
	if len(s.history) > 0 && s.history[0].StateAt(time.Now()) == plan.Abandoned && slices.Contains(s.history[0].Hosts, state.Host) {
		r.Expired = s.history[0].ID
	}
	return r
}

// warning describes the host's own problems.
func (s *syncer) warning() string {
	var all []string
	if len(s.spared) > 0 {
		all = append(all, "the erasure spares the "+plan.ListNames(s.spared)+" that the host had before sync adopted it; if that has the secret too, delete it, and its copy under "+filepath.Join(s.dir.Location(), "originals"))
	}
	if id := s.health.latest.awaitedTTL; id != "" && s.onProbation() {
		all = append(all, "waiting until the TTL check "+id+" is updated or expires")
	}
	if len(s.modified) > 0 {
		all = append(all, "these files differ from the push: "+plan.ListNames(s.modified))
	}
	if s.reloadErr != nil {
		all = append(all, "the files are in place, but the reload failed: "+s.reloadErr.Error())
	}
	for _, activity := range slices.Sorted(maps.Keys(s.problems)) {
		if activity != reportActivity { // a report that arrives disproves it
			all = append(all, "cannot "+activity+": "+s.problems[activity].Error())
		}
	}
	all = append(all, s.discarded, s.Warning)
	if s.unchecked != "" && s.unchecked == s.dir.State().Live.ID {
		all = append(all, "these files fail the check, but so did the ones that they have replaced")
	}
	return strings.Join(slices.DeleteFunc(all, func(text string) bool { return text == "" }), "; ")
}

func (s *syncer) noteDiscard(name, savedAs string) {
	s.Logger.Warn("replaced a file that was edited on this host", "file", name, "saved_as", savedAs)
	s.discarded = truncate(name + " was edited on this host and has been replaced; the edited copy is " + savedAs)
}

// note records the outcome of an activity, and logs an error unless it is a repetition.
func (s *syncer) note(activity string, err error) {
	switch {
	case err == nil:
		delete(s.problems, activity)
	case !oldmessage.SameText(s.problems[activity], err) && !errors.Is(err, context.Canceled):
		s.problems[activity] = err
		s.Logger.Warn("sync has a problem and keeps trying", "activity", activity, "err", err)
	}
}
