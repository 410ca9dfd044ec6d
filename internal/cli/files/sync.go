package files

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/cli/files/livedir"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

const (
	// idleEvery is how often sync checks its report and the leases if nothing happens.
	idleEvery = 5 * time.Second
	// healthEvery is how often sync reads the health of a staged push's service.
	healthEvery = 250 * time.Millisecond
	// repairEvery is the mean time between checks of the live push's links and chunks.
	repairEvery = 30 * time.Second
)

// SyncOptions configure [Sync].
type SyncOptions struct {
	Source Address
	Dir    string
	// Host is the name under which the host reports. Default: the name of the node.
	Host string
	// Check runs in the candidate before the switch, and Reload in Dir after it. Both may be nil.
	Check, Reload Command
	// Dial connects to the node. Sync calls it until it succeeds, and again if the node
	// rejects the connection later.
	Dial   func(context.Context) (Node, error)
	Logger *slog.Logger
	Disk   livedir.Options
}

// A setback is the reason why the host does not run a push.
type setback struct {
	push    plan.Push
	reason  string
	failed  bool          // false if only chunks are missing
	delay   time.Duration // before the next attempt; zero if there is none
	retryAt time.Time
}

// A syncer is the state of [Sync]. One goroutine owns it.
type syncer struct {
	SyncOptions
	dir     *livedir.Dir
	conn    *connection // nil while there is none
	changed chan struct{}

	setbacks  map[string]setback // by push ID; a restart forgets them, and so retries every push
	probation plan.Probation     // of the live push
	verified  bool               // the live push has passed its probation
	repairAt  time.Time
	reloadErr error             // of a return to an earlier push, which happens regardless
	discarded string            // describes the last edit that was discarded, until the next push
	problems  map[string]string // the last error of each activity, so that it is logged once
}

// Sync keeps a directory current until ctx is done. It returns an error only if it cannot
// open the directory; it logs and retries everything else.
func Sync(ctx context.Context, o SyncOptions) error {
	dir, err := livedir.Open(o.Dir, o.Source.String(), o.Disk)
	if err != nil {
		return err
	}
	defer dir.Close()
	s := &syncer{SyncOptions: o, dir: dir, changed: make(chan struct{}, 1), setbacks: make(map[string]setback), problems: make(map[string]string)}
	defer s.disconnect()
	dir.OnDiscard = s.noteDiscard
	s.note("restore the links", s.relink())
	for ctx.Err() == nil {
		timer := time.NewTimer(s.step(ctx))
		select {
		case <-ctx.Done():
		case <-s.changed:
		case <-timer.C:
		}
		timer.Stop()
	}
	return nil
}

// step does whatever is due, and returns the time until the next step.
func (s *syncer) step(ctx context.Context) time.Duration {
	err := s.reopenIfDeleted()
	s.note("reopen the directory", err)
	if err != nil { // change nothing, because another process may hold the lock by now
		s.report(ctx)
		return idleEvery
	}
	if s.dir.State().Switching {
		s.note("return to the live push", s.revert(ctx))
	}
	s.note("connect to the node", s.connect(ctx))
	if ctx.Err() != nil {
		return 0
	}
	history, err := s.refresh()
	s.note("read the pushes", err)
	s.observeHealth(ctx)

	state := s.dir.State()
	target := history.Target(state.Host, state.Live, state.Fallback, s.skips, time.Now())
	if target.ID != state.Live.ID && !s.skips(target.ID) && !state.Switching {
		if s.skips(state.Live.ID) {
			s.report(ctx) // stop the rollout before the revert, which may be slow
		}
		s.attempt(ctx, target)
		s.report(ctx)
		return 0
	}
	s.report(ctx)
	if !state.Switching && !time.Now().Before(s.repairAt) {
		s.repairAt = time.Now().Add(repairEvery/2 + rand.N(repairEvery)) // random, so that few hosts repair at once
		s.note("restore the links", s.repairLinks())
		if s.conn != nil {
			s.note("repair the chunks", s.repairChunks(ctx))
		}
	}
	return s.pause()
}

func (s *syncer) pause() time.Duration {
	pause := idleEvery
	if s.conn == nil {
		pause = time.Second
	}
	if s.onProbation() {
		pause = healthEvery
	}
	for _, b := range s.setbacks {
		if left := time.Until(b.retryAt); b.delay > 0 && left > 0 {
			pause = min(pause, left)
		}
	}
	return pause
}

func (s *syncer) connect(ctx context.Context) (err error) {
	if s.conn == nil {
		if s.conn, err = connect(ctx, &s.SyncOptions, s.changed); err != nil {
			return err
		}
	}
	if err = s.conn.pushes.Err(); err != nil {
		s.disconnect()
	}
	return err
}

func (s *syncer) disconnect() {
	if s.conn != nil {
		s.conn.close()
		s.conn = nil
	}
}

// refresh returns all known pushes, and saves the newest records of those on the disk.
func (s *syncer) refresh() (history plan.History, err error) {
	old := s.dir.State()
	state := old
	if s.conn != nil {
		state.Host = s.conn.host
		history, err = s.conn.decodePushes(s.conn.pushes.Range(""))
	}
	history = plan.Merge(history, slices.DeleteFunc([]plan.Push{old.Live, old.Fallback}, func(p plan.Push) bool { return p.ID == "" }))
	state.Live, _ = history.Find(old.Live.ID)
	state.Fallback, _ = history.Find(old.Fallback.ID)
	if state.Live.State == plan.Complete || state.Fallback.State == plan.Withdrawn {
		state.Fallback = plan.Push{}
	}
	if state.Host != old.Host || state.Live.Revision != old.Live.Revision || state.Fallback.Revision != old.Fallback.Revision {
		err = errors.Join(err, s.dir.Save(state))
	}
	maps.DeleteFunc(s.setbacks, func(id string, b setback) bool {
		p, known := history.Find(id)
		outdated := state.Live.State == plan.Complete && b.push.Compare(state.Live) < 0
		wanted := id == state.Fallback.ID || p.ReleasedTo(state.Host, time.Now())
		obsolete := !known || outdated || !b.failed && !wanted
		return id != "" && obsolete
	})
	return history, err
}

// skips reports whether a push is out of the question for now.
func (s *syncer) skips(id string) bool {
	b, ok := s.setbacks[id]
	return ok && (b.delay == 0 || time.Now().Before(b.retryAt))
}

// attempt applies a push, and records the outcome.
func (s *syncer) attempt(ctx context.Context, p plan.Push) {
	err := s.apply(ctx, p)
	s.note("delete old files", s.dir.Prune())
	switch {
	case err == nil:
		delete(s.setbacks, p.ID)
		s.probation, s.verified = plan.Probation{}, false
		s.Logger.Info("applied a push", "push", cmp.Or(p.ID, "none"), "files", p.Files)
	case ctx.Err() == nil:
		s.setBack(p, err)
	}
}

// setBack records why a push cannot run, and schedules the next attempt if that is harmless.
func (s *syncer) setBack(p plan.Push, err error) {
	last := s.setbacks[p.ID]
	b := setback{push: p, reason: truncate(err.Error()), failed: true}
	switch {
	case errors.As(err, new(incompleteError)):
		b.failed, b.delay = false, backoff.Next(last.delay, 20*time.Millisecond, idleEvery)
	case !errors.As(err, new(harmError)) || s.dir.State().Live.ID == "":
		b.delay = backoff.Next(last.delay, idleEvery, time.Minute)
	}
	b.retryAt = time.Now().Add(b.delay)
	if s.setbacks[p.ID] = b; b.failed && !last.failed {
		s.Logger.Warn("rejected a push", "push", p.ID, "err", b.reason)
	}
}

func (s *syncer) onProbation() bool {
	live := s.dir.State().Live
	return live.StateAt(time.Now()) == plan.Staged && live.Service != "" && !s.skips(live.ID)
}

// observeHealth rejects a staged push whose service has failed. The host does so by itself, so
// that it recovers without the pusher.
func (s *syncer) observeHealth(ctx context.Context) {
	if !s.onProbation() {
		return
	}
	live := s.dir.State().Live
	problem, err := "", errNoConnection
	if s.conn != nil {
		problem, err = s.conn.serviceProblem(ctx, live.Service)
	}
	if s.note("read the health of the service", err); err != nil {
		s.probation.Interrupt()
		s.verified = false
		return
	}
	var failed bool
	if s.verified, failed = s.probation.Observe(problem == "", time.Duration(live.HealthyMs)*time.Millisecond, time.Now()); failed {
		s.setBack(live, harmError{errors.New(problem)})
	}
}

func (s *syncer) report(ctx context.Context) {
	if s.conn == nil || ctx.Err() != nil {
		return
	}
	live := s.dir.State().Live
	unverified := live.State == plan.Staged && live.Service != "" && !s.verified
	r := plan.Report{Format: plan.Format, Live: live.ID, Verifying: unverified}
	newest := live
	for _, b := range s.setbacks {
		if b.push.ID != "" && b.push.Compare(newest) >= 0 {
			newest, r.Skipped, r.Failed, r.Reason = b.push, b.push.ID, b.failed, b.reason
		}
	}
	if s.reloadErr != nil {
		r.Warning = truncate("the files were reverted, but the reload failed: " + s.reloadErr.Error())
	}
	for _, activity := range slices.Sorted(maps.Keys(s.problems)) {
		r.Warning = cmp.Or(r.Warning, truncate("cannot "+activity+": "+s.problems[activity]))
	}
	r.Warning = cmp.Or(r.Warning, s.discarded)
	s.note("report", s.conn.publish(ctx, r))
}

func (s *syncer) repairLinks() error {
	missing, err := s.dir.Repair()
	if len(missing) > 0 {
		s.Logger.Warn("restored files that were deleted on this host", "files", plan.ListNames(missing))
	}
	return err
}

// repairChunks writes the chunks of the live push again, if garbage collection on the other side of
// a partition has deleted them.
func (s *syncer) repairChunks(ctx context.Context) error {
	live := s.dir.State().Live
	if _, retained := s.conn.pushes.Get(s.Source.pushKey(live.ID)); !retained {
		return nil
	}
	index, err := s.dir.Index(live.ID)
	if err != nil {
		return err
	}
	stored, err := s.conn.storedChunks(ctx)
	missing := slices.DeleteFunc(append(index.Hashes(), live.Index...), func(h plan.Hash) bool { _, ok := stored[h]; return ok })
	if err != nil || len(missing) == 0 {
		return err
	}
	local, chunks := s.dir.Read(live.ID).Chunks, make(plan.Chunks)
	for _, h := range missing {
		if local[h] != nil {
			chunks[h] = local[h]
		}
	}
	restored, err := s.conn.restore(ctx, chunks)
	if err != nil {
		return fmt.Errorf("%d chunks of push %s are missing: %w", len(missing), live.ID, err)
	}
	s.Logger.Info("restored missing chunks", "push", live.ID, "chunks", restored)
	return nil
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
	case s.problems[activity] != err.Error() && !errors.Is(err, context.Canceled):
		s.problems[activity] = err.Error()
		s.Logger.Warn("sync has a problem and keeps trying", "activity", activity, "err", err)
	}
}
