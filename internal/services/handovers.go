package services

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/iomutex"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// handoversFormat is the version of handoversFile.
	handoversFormat = 1
	// handoverInterval is how often a node checks whether a pending handover can proceed.
	handoverInterval = time.Second
	// handoverRetry is the delay before a node repeats a comparison, a declaration or a save that has failed.
	handoverRetry = 30 * time.Second
	// handoverReportAfter is how long a declaration can wait for its first comparison before that is a problem.
	handoverReportAfter = time.Minute
)

// A handover is the move of one declaration from Consul to this node. Exactly one of its IDs is set.
type handover struct {
	Service   string `json:"service,omitempty"`
	NodeCheck string `json:"node_check,omitempty"`
}

type handoverState string

const (
	handoverWaiting     handoverState = "waiting"     // not in use until a comparison succeeds
	handoverProvisional handoverState = "provisional" // in use without a comparison, because Consul was unreadable
	handoverDone        handoverState = "done"        // in use, and never compared again
)

func (s handoverState) inUse() bool { return s == handoverProvisional || s == handoverDone }

type handoverStatus struct {
	handover
	State  handoverState `json:"state"`
	Digest string        `json:"digest,omitempty"` // of the definition, if a comparison has rejected it
	Causes []string      `json:"causes,omitempty"` // why the last attempt has failed

	retryAt time.Time // the earliest time for the next attempt
}

// rejected reports whether the declaration is known to differ from Consul's. It then never becomes provisional.
func (s handoverStatus) rejected() bool { return s.Digest != "" }

type storedHandovers struct {
	Format    int              `json:"format"`
	Handovers []handoverStatus `json:"handovers"`
}

// Handovers declares the service files of a node that has a [Bridge]. A declaration replaces a bridged
// instance or check only if a comparison finds no obstacle, whether it comes with a reload or with a
// restart. The outcome is stored, because after a boot neither Consul nor the application may be
// running yet. Handovers is safe for concurrent use.
type Handovers struct {
	c       *Catalog
	started time.Time

	mu      iomutex.Mutex // protects the fields below; acquired before the registry's locks
	files   *Declarations // from the start, or from the last successful reload
	status  map[handover]handoverStatus
	inTrial map[handover]bool
	drained map[handover]bool // the bridged instance was in maintenance when it was last seen

	saved       string    // the contents of handoversFile, or "" if they are unknown
	dirty       bool      // status may differ from saved
	saveRetryAt time.Time // zero unless the last save has failed
}

// StartHandovers declares the part of ds that the node's previous run used. If that run stored no state, as
// without a bridge or a data directory, it declares all of ds without a comparison. The caller must call
// [Handovers.Advance] after the bridge's first attempt to read Consul, and then [Handovers.Run].
func (b Bridge) StartHandovers(ds *Declarations) (*Handovers, error) {
	hs := &Handovers{c: b.c, started: time.Now(), files: ds, status: make(map[handover]handoverStatus),
		inTrial: make(map[handover]bool), drained: make(map[handover]bool)}
	previous, err := hs.load()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		b.c.registry.log.Warn("failed to read which service files have moved from Consul, so this node uses all of them; run 'meshkv compare-consul'", "err", err)
	}
	for _, h := range ds.handovers() {
		switch s := previous[h]; {
		case err != nil:
			hs.set(h.in(handoverDone))
		case s.State.inUse(), s.Digest == ds.digest(h):
			hs.set(s)
		default:
			hs.set(h.in(handoverWaiting))
		}
	}
	if _, err := b.c.Declare(hs.inUse()); err != nil {
		return nil, err
	}
	hs.save()
	return hs, nil
}

// ForgetHandovers deletes the stored state of [Handovers]. A node that starts without a bridge calls
// it, because all of its service files are then in use.
func (b Bridge) ForgetHandovers() {
	r := b.c.registry
	path := filepath.Join(r.store.dir, handoversFile)
	if r.store.dir == "" {
		return
	}
	if _, err := os.Stat(path); err != nil {
		return
	}
	if err := r.store.remove(path); err != nil {
		r.log.Warn("failed to delete the record of which service files have moved from Consul", "err", err)
	}
}

// Reload is like [Catalog.Declare], but first compares ds with the bridged instances and checks that it would
// replace, and runs its checks once. If it finds an obstacle, it declares nothing, and records the rejection.
// A provisional declaration stays provisional unless Reload can compare it completely. While Consul is
// unreadable, an unchanged definition stays rejected, and a new one becomes provisional.
func (hs *Handovers) Reload(ctx context.Context, ds *Declarations) (changed bool, err error) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	defer hs.report()
	defer hs.save()
	r, comparisons := hs.c.registry, make(map[handover]*comparison)
	r.mu.Lock()
	current, stale := r.bridgeCurrent, false
	for _, h := range ds.handovers() {
		s := hs.status[h]
		if !current && s.State == handoverProvisional { // Consul may be gone, and its last instance outdated
			continue
		}
		c := r.compare(ds, h, s.State == handoverProvisional)
		if !current && s.rejected() && s.Digest == ds.digest(h) {
			c, stale = &comparison{obstacles: s.Causes}, true
		}
		if c != nil {
			comparisons[h] = c
		}
	}
	r.mu.Unlock()
	runTrials(ctx, r.dial, slices.Collect(maps.Values(comparisons))...)
	if ctx.Err() != nil {
		return false, ctx.Err()
	}
	var obstacles []string
	for h, c := range comparisons {
		obstacles = append(obstacles, c.obstacles...)
		if len(c.obstacles) > 0 && !hs.status[h].State.inUse() {
			hs.set(ds.outcome(h, c))
		}
	}
	if len(obstacles) > 0 {
		text := "the move from Consul would change an instance's address, tags or health: " + joinCauses(obstacles)
		if stale {
			text += ". To compare an unchanged file again, start Consul; if Consul is gone, restart the agent without consul-bridge"
		}
		return false, errors.New(text)
	}
	if changed, err = hs.c.Declare(ds); err != nil {
		return changed, err
	}
	before := hs.status
	hs.files, hs.status = ds, make(map[handover]handoverStatus)
	for _, h := range ds.handovers() {
		switch c, was := comparisons[h], before[h].State; {
		case was == handoverProvisional && (c == nil || c.incomplete):
			hs.set(before[h])
		case was != handoverDone && !current:
			hs.set(h.in(handoverProvisional))
		default:
			hs.set(h.in(handoverDone))
		}
	}
	return changed, nil
}

// Advance makes the decisions that need no trial, so it does not wait for any check.
func (hs *Handovers) Advance() {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	hs.advance()
}

// Run compares the declarations that are not done, and retries failed saves, until ctx is done.
// A slow check delays only its own declaration.
func (hs *Handovers) Run(ctx context.Context) {
	var trials sync.WaitGroup
	for ctx.Err() == nil {
		hs.mu.Lock()
		files := hs.files
		for h, c := range hs.advance() {
			hs.inTrial[h] = true
			trials.Go(func() { hs.try(ctx, files, h, c) })
		}
		hs.mu.Unlock()
		_ = wait.Sleep(ctx, handoverInterval) // it fails only if ctx is done
	}
	trials.Wait()
	hs.mu.Lock()
	defer hs.mu.Unlock()
	hs.save()
}

// advance implements Advance, and returns the comparisons whose trials can run now. The caller holds hs.mu.
func (hs *Handovers) advance() map[handover]*comparison {
	r, needTrials := hs.c.registry, make(map[handover]*comparison)
	var decisions []decision
	for _, h := range hs.files.handovers() {
		s := hs.status[h]
		if s.State == handoverDone {
			continue
		}
		r.mu.Lock()
		c, current, confirmed := hs.compare(s), r.bridgeCurrent, r.bridgeReads >= 2
		hs.preserveDrain(s)
		r.mu.Unlock()
		missing := c == nil && current && confirmed // a single read may fall into a "consul reload", which empties the lists
		switch {
		case time.Now().Before(s.retryAt) && !(missing && s.rejected()):
		case missing:
			decisions = append(decisions, decision{s, h.in(handoverDone), nil})
		case c == nil || !current:
			if s.State == handoverWaiting && !s.rejected() {
				decisions = append(decisions, decision{s, h.in(handoverProvisional), nil})
			}
		case hs.inTrial[h], hs.superseded(s):
		case len(c.obstacles) > 0, len(c.trials) == 0 && !c.incomplete:
			decisions = append(decisions, decision{s, hs.files.outcome(h, c), c})
		case !c.incomplete: // after a boot, Consul's checks are critical until the application runs
			needTrials[h] = c
		}
	}
	hs.apply(decisions...)
	if hs.dirty && !time.Now().Before(hs.saveRetryAt) {
		hs.save()
	}
	hs.report()
	return needTrials
}

// superseded reports whether a reload has rejected a newer definition than the one in hs.files. The caller holds hs.mu.
func (hs *Handovers) superseded(s handoverStatus) bool {
	return s.rejected() && s.Digest != hs.files.digest(s.handover)
}

// preserveDrain makes a waiting service start in maintenance if Consul drops its instance during
// maintenance. The caller holds hs.mu and the registry's mu.
func (hs *Handovers) preserveDrain(s handoverStatus) {
	if s.Service == "" || s.State != handoverWaiting {
		return
	}
	r := hs.c.registry
	switch e := r.entries[s.Service]; {
	case e != nil:
		hs.drained[s.handover] = e.bridged != nil &&
			slices.ContainsFunc(e.bridged.Checks, func(c client.CheckResult) bool { return c.Type == client.CheckTypeMaintenance })
	case hs.drained[s.handover]:
		r.marks[hs.files.byID[s.Service].mark()] = true // see withAdditions
	}
}

// compare compares the declaration of s in hs.files with Consul's. The caller holds hs.mu and the registry's mu.
func (hs *Handovers) compare(s handoverStatus) *comparison {
	r := hs.c.registry
	c := r.compare(hs.files, s.handover, s.State == handoverProvisional || s.rejected())
	if e := r.entries[s.Service]; c != nil && s.State == handoverProvisional && s.Service != "" && e != nil && e.Maintenance {
		return &comparison{incomplete: true} // a rejection would restore the bridged instance, which is not drained
	}
	return c
}

// try runs the trials of c, and applies the result unless a reload or Consul has decided h meanwhile.
func (hs *Handovers) try(ctx context.Context, files *Declarations, h handover, c *comparison) {
	runTrials(ctx, hs.c.registry.dial, c)
	hs.mu.Lock()
	defer hs.mu.Unlock()
	go func() { // a script that cannot be killed must delay the next trial, but not the node's shutdown
		c.scripts.Wait()
		hs.mu.Lock()
		defer hs.mu.Unlock()
		delete(hs.inTrial, h)
	}()
	if ctx.Err() == nil && hs.files == files && hs.status[h].State != handoverDone && !hs.superseded(hs.status[h]) {
		hs.apply(decision{hs.status[h], files.outcome(h, c), c})
	}
}

// A decision changes the status of one handover.
type decision struct {
	from, to handoverStatus
	basis    *comparison // nil if Consul had nothing to compare with
}

// outdated reports whether the comparison behind d no longer applies, as after a drain, a change in
// Consul or the loss of Consul. The caller holds hs.mu and the registry's mu.
func (hs *Handovers) outdated(d decision) bool {
	if d.basis == nil {
		return false
	}
	switch now := hs.compare(d.from); {
	case now == nil, !hs.c.registry.bridgeCurrent:
		return true
	case len(now.obstacles) > 0:
		return len(d.basis.obstacles) == 0
	default:
		return now.incomplete
	}
}

// apply declares or withdraws definitions according to the decisions that are not outdated. If that
// fails, it bisects them, so that a conflict delays only its own definition. The caller holds hs.mu.
func (hs *Handovers) apply(decisions ...decision) {
	if len(decisions) == 0 {
		return
	}
	for _, d := range decisions {
		hs.set(d.to)
	}
	err := hs.c.declareChanges(hs.inUse(), func() bool { return !slices.ContainsFunc(decisions, hs.outdated) })
	if err == nil {
		return
	}
	for _, d := range decisions {
		hs.set(d.from)
	}
	switch s, half := decisions[0].from, len(decisions)/2; {
	case errors.Is(err, client.ErrDraining):
	case half > 0:
		hs.apply(decisions[:half]...)
		hs.apply(decisions[half:]...)
	case errors.Is(err, errOutdated):
	case s.State.inUse():
		hs.c.registry.log.Warn("failed to apply the comparison of a service file with Consul; will retry", "err", err)
		s.retryAt = time.Now().Add(handoverRetry)
		hs.set(s)
	default: // such as a conflict with a client's registration
		hs.set(handoverStatus{handover: s.handover, State: handoverWaiting, Causes: []string{err.Error()}, retryAt: time.Now().Add(handoverRetry)})
	}
}

func (hs *Handovers) set(s handoverStatus) { hs.status[s.handover], hs.dirty = s, true }

// in returns a status of h that records no failure.
func (h handover) in(state handoverState) handoverStatus {
	return handoverStatus{handover: h, State: state}
}

// outcome returns the status of h after the finished comparison c.
func (ds *Declarations) outcome(h handover, c *comparison) handoverStatus {
	if len(c.obstacles) == 0 {
		return h.in(handoverDone)
	}
	return handoverStatus{h, handoverWaiting, ds.digest(h), slices.Sorted(slices.Values(c.obstacles)), time.Now().Add(handoverRetry)}
}

// inUse returns the part of the files that the node should declare. The caller holds hs.mu.
func (hs *Handovers) inUse() *Declarations {
	ds := &Declarations{byID: maps.Clone(hs.files.byID), origins: hs.files.origins, owners: maps.Clone(hs.files.owners)}
	for _, h := range hs.files.handovers() {
		switch {
		case hs.status[h].State.inUse():
		case h.NodeCheck != "":
			ds.byID[""] = new(ds.byID[""].withoutCheck(h.NodeCheck))
			delete(ds.owners, h.NodeCheck)
		default:
			for _, c := range ds.byID[h.Service].Service.Checks {
				delete(ds.owners, c.ID)
			}
			delete(ds.byID, h.Service)
		}
	}
	return ds
}

// report sets the bridge's problem that lists the unused definitions. The caller holds hs.mu.
func (hs *Handovers) report() {
	var causes []string
	for h, s := range hs.status {
		causes = append(causes, s.Causes...)
		if s.State == handoverWaiting && len(s.Causes) == 0 && time.Since(hs.started) > handoverReportAfter {
			causes = append(causes, fmt.Sprintf("%s: %s has waited for over a minute for its comparison with Consul: "+
				"make its checks pass in both systems, or reload to skip those that are critical in Consul", hs.files.origins[h.Service], h.describe()))
		}
	}
	var cause string
	if len(causes) > 0 {
		cause = "this node does not use some definitions in its service files: " + truncate(joinCauses(causes), maxOutput)
	}
	hs.c.Bridge().Report("service-files", cause, "correct each cause or remove its definition, and run 'meshkv reload'")
}

func (h handover) describe() string {
	if h.NodeCheck != "" {
		return fmt.Sprintf("the check %q", h.NodeCheck)
	}
	return fmt.Sprintf("the service %q", h.Service)
}

// save stores the state. A node must start with a full disk, so a failure is only logged, and
// [Handovers.Run] retries. The caller holds hs.mu.
func (hs *Handovers) save() {
	all := slices.SortedFunc(maps.Values(hs.status), func(a, b handoverStatus) int {
		return cmp.Or(strings.Compare(a.Service, b.Service), strings.Compare(a.NodeCheck, b.NodeCheck))
	})
	r := hs.c.registry
	path := filepath.Join(r.store.dir, handoversFile)
	text, _ := json.Marshal(storedHandovers{handoversFormat, all}) // it holds only strings
	text = append(text, '\n')
	var err error
	if r.store.dir != "" && string(text) != hs.saved {
		err = r.store.replace(path, text)
	}
	if err == nil {
		hs.saved, hs.dirty, hs.saveRetryAt = string(text), false, time.Time{}
		return
	}
	if !slices.ContainsFunc(all, func(s handoverStatus) bool { return s.State != handoverDone }) {
		err = errors.Join(err, r.store.remove(path)) // a start without the file also treats everything as done
	}
	if hs.saveRetryAt.IsZero() {
		r.log.Warn("failed to save which service files have moved from Consul; will retry", "err", err)
	}
	hs.saved, hs.dirty, hs.saveRetryAt = "", true, time.Now().Add(handoverRetry)
}

// load returns the state of the previous run. It fails with fs.ErrNotExist if that run has stored none.
func (hs *Handovers) load() (map[handover]handoverStatus, error) {
	dir := hs.c.registry.store.dir
	if dir == "" {
		return nil, fs.ErrNotExist
	}
	path := filepath.Join(dir, handoversFile)
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var stored storedHandovers
	if err := json.Unmarshal(text, &stored); err != nil {
		return nil, fmt.Errorf("%s: %w: %w", path, errDamaged, err)
	}
	if stored.Format != handoversFormat {
		return nil, fmt.Errorf("%s has format %d, which this version of meshkv cannot read", path, stored.Format)
	}
	hs.saved = string(text)
	status := make(map[handover]handoverStatus)
	for _, s := range stored.Handovers {
		status[s.handover] = s
	}
	return status, nil
}

func joinCauses(causes []string) string {
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(causes))), "; ")
}

// handovers returns the services and the checks of the node in ds.
func (ds *Declarations) handovers() (all []handover) {
	for id, d := range ds.byID {
		if id == "" {
			for _, c := range d.Service.Checks {
				all = append(all, handover{NodeCheck: c.ID})
			}
		} else if d.declared {
			all = append(all, handover{Service: id})
		}
	}
	return all
}

// digest returns a hash of the definition of h, including the commands of its script checks.
func (ds *Declarations) digest(h handover) string {
	d := ds.byID[h.Service]
	parts := []any{d.Service, d.scripts}
	if id := h.NodeCheck; id != "" {
		parts = []any{d.Service.Checks[indexOfCheck(d.Service.Checks, id)], d.scripts[id]}
	}
	text, _ := json.Marshal(parts) // a definition always marshals
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:16])
}
