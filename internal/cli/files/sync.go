package files

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/cli/files/livedir"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

const (
	// idleEvery is how often sync checks its report and the leases if nothing happens.
	idleEvery = 5 * time.Second
	// healthEvery is how often sync reads the health of a staged push's service.
	healthEvery = 250 * time.Millisecond
	// repairEvery is the mean time between checks of the live push's files and chunks.
	repairEvery = 30 * time.Second

	readActivity = "read the pushes"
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
	// Once makes Sync return as soon as it has applied or rejected the newest complete push. It waits
	// for the node and the push's data until Timeout has passed, or indefinitely if that is zero.
	Once    bool
	Timeout time.Duration
	// Warning is part of every report. It may be empty.
	Warning string
	Metrics *Metrics // may be nil
}

// A syncer is the state of [Sync]. One goroutine owns it.
type syncer struct {
	SyncOptions
	dir     *livedir.Dir
	conn    *connection // nil while there is none
	changed chan struct{}
	began   time.Time
	overdue bool // Timeout has passed, so this step is the last of a run with Once

	setbacks      map[string]setback // by push ID; a restart forgets them, and so retries every push
	history       plan.History       // as of the current step
	erasures      []plan.Erasure     // likewise
	informed      bool               // history comes from a node that is in sync
	health        healthWatch
	modified      []string // the files that differed from the live push when they were last hashed
	repairAt      time.Time
	reloadErr     error            // of files that stay regardless, as after a revert or a repair
	repairReload  retryTimer       // delays the reloads of consecutive repairs
	triedFallback bool             // see handleFailedStart
	modeErr       error            // of the last saveMode
	unchecked     string           // the last push that went live despite its check
	discarded     string           // describes the last edit that was discarded, until the next push
	spared        []string         // the erased paths that have got an original back, until the next push
	problems      map[string]error // the last error of each activity, so that it is logged once

	applied, rejected int // counts of pushes
}

// Sync keeps a directory current until ctx is done. Unless o.Once is set, it returns an error only
// if it cannot open the directory, and logs and retries everything else.
func Sync(ctx context.Context, o SyncOptions) (err error) {
	s := &syncer{SyncOptions: o, changed: make(chan struct{}, 1), health: newHealthWatch(), setbacks: make(map[string]setback), problems: make(map[string]error)}
	s.Disk.OnDiscard = s.noteDiscard
	if s.dir, err = livedir.Open(o.Dir, o.Source.String(), s.Disk); err != nil {
		return err
	}
	defer s.dir.Close()
	defer s.saveMode()
	defer s.disconnect()
	s.Logger.Info("syncing a directory", "dir", s.dir.Path(), "state", s.dir.Location())
	s.note("restore the files", s.resume())
	for s.began = time.Now(); ctx.Err() == nil; {
		s.overdue = o.Timeout > 0 && time.Since(s.began) >= o.Timeout
		pause := s.step(ctx)
		if o.Once && pause > 0 {
			if over, err := s.outcome(); over || s.overdue {
				return err
			}
		}
		select {
		case <-ctx.Done():
		case <-s.changed:
		case <-s.connectionLost():
		case <-time.After(pause):
		}
	}
	if o.Once {
		return context.Cause(ctx)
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
	s.saveMode()
	if s.dir.State().Switching {
		s.note("return to the live push", s.revert(ctx))
	}
	s.note("connect to the node", s.connect(ctx))
	if ctx.Err() != nil {
		return 0
	}
	s.informed = s.conn != nil && s.conn.inSync()
	s.history, err = s.refresh()
	s.note(readActivity, errors.Join(err, s.refreshErasures()))
	s.note("delete the fallback", s.releaseFallback())
	s.eraseSaved(ctx)
	s.observeHealth(ctx)

	state, target := s.dir.State(), s.target(ctx)
	if target.ID != state.Live.ID && !s.skips(target.ID) && !state.Switching && !s.awaitsReports(target) {
		if s.skips(state.Live.ID) {
			s.report(ctx) // stop the rollout before the revert, which may be slow
		}
		s.attempt(ctx, target)
		s.eraseSaved(ctx)
		s.report(ctx)
		return 0
	}
	if !time.Now().Before(s.repairAt) {
		s.repair(ctx)
	}
	if s.awaitsService() {
		s.handleFailedStart(ctx)
	}
	s.note("clear the refusal", s.clearRefusal())
	if s.informed {
		s.note("update the ledger", s.forgetEdits())
	}
	s.report(ctx)
	return s.pause()
}

// target returns the push that the host should run.
func (s *syncer) target(ctx context.Context) plan.Push {
	state := s.dir.State()
	if s.Once {
		state.Host = "" // in no stage, because nothing would revert a withdrawn push
	}
	// The host's original files are the fallback of the push that has adopted them.
	mayStay := state.Live.ReleasedTo(state.Host, time.Now()) && !s.skips(state.Live.ID)
	if !mayStay && state.Live.ID != "" && state.Live.State != plan.Complete && state.Fallback.ID == "" && s.dir.Adopted() && !s.skips("") {
		return plan.Push{}
	}
	target := s.history.Target(state.Host, state.Live, state.Fallback, s.skips, time.Now())
	current, _ := s.history.Current()
	var err error
	if target.ID == "" && state.Live.ID == "" && s.setbacks[current.ID].failed && s.conn != nil {
		var hosts []plan.Host
		hosts, err = s.readHosts(ctx)
		if p, ok := s.history.Substitute(hosts); ok && err == nil {
			target = p
		}
	}
	s.note("read what the other hosts run", err)
	return target
}

// readHosts returns the reports of all hosts. s.conn must not be nil.
func (s *syncer) readHosts(ctx context.Context) ([]plan.Host, error) {
	entries, err := s.conn.list(ctx, s.Source.hostsPrefix(), nil)
	return s.conn.decodeHosts(slices.Values(entries)), err
}

func (s *syncer) pause() time.Duration {
	pause := idleEvery
	if s.conn == nil || s.Once {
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
		if s.conn, err = connect(ctx, &s.SyncOptions, s.dir, s.changed); err != nil {
			return err
		}
	}
	if err = cmp.Or(s.conn.pushes.Err(), s.conn.erasures.Err()); err != nil {
		s.disconnect()
	}
	return err
}

// connectionLost returns a channel that is closed when the connection must be replaced, as after a removal of the keyspace.
func (s *syncer) connectionLost() <-chan struct{} {
	if s.conn == nil || s.conn.pushes.Err() != nil { // a step may return before it replaces the connection
		return nil
	}
	return s.conn.pushes.Done()
}

func (s *syncer) disconnect() {
	if s.conn != nil {
		s.conn.close()
		s.conn = nil
	}
}

// checkNotAhead fails if the live push is newer than all complete ones that the node has.
func (s *syncer) checkNotAhead(stored plan.History) error {
	live := s.dir.State().Live
	current, pushed := stored.Current()
	if _, known := stored.Find(live.ID); known || !pushed || !s.informed || live.State != plan.Complete || current.Compare(live) > 0 {
		return nil
	}
	return fmt.Errorf("the node lacks push %s, which this host keeps because it is newer; if a restore has lost it, push the directory again", live.ID)
}

// refresh returns all known pushes, and saves the newest records of those on the disk.
func (s *syncer) refresh() (history plan.History, err error) {
	old := s.dir.State()
	state := old
	if s.conn != nil {
		state.Host = s.conn.host
		history, err = s.conn.decodePushes(s.conn.pushes.Range(""))
	}
	if err == nil {
		s.note("apply the current push", s.checkNotAhead(history))
	}
	history = plan.Merge(history, slices.DeleteFunc([]plan.Push{old.Live, old.Fallback}, func(p plan.Push) bool { return p.ID == "" }))
	state.Live, _ = history.Find(old.Live.ID)
	if old.Fallback.ID != "" {
		state.Fallback, _ = history.Find(old.Fallback.ID)
	}
	if state.Live.State == plan.Complete && old.Live.State != plan.Complete || state.Fallback.State == plan.Withdrawn {
		state.Fallback = plan.Push{}
	}
	if state.Host != old.Host || state.Live.Revision != old.Live.Revision || state.Fallback.Revision != old.Fallback.Revision {
		err = errors.Join(err, s.dir.Save(state), s.dir.Prune())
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
