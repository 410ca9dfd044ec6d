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
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/iomutex"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// handoversFormat is the version of handoversFile.
	handoversFormat = 1
	// handoverInterval is how often a node retries a comparison that lacks a result from Consul.
	handoverInterval = time.Second
)

// A handover is the move of one declaration from Consul to this node. Exactly one of its IDs is set.
type handover struct {
	Service   string `json:"service,omitempty"`
	NodeCheck string `json:"node_check,omitempty"`
}

type handoverState string

const (
	handoverWaiting     handoverState = "waiting"     // not in use until it has been compared
	handoverProvisional handoverState = "provisional" // in use without a comparison, because Consul was unreadable
	handoverDone        handoverState = "done"        // in use, and never compared again
	handoverRejected    handoverState = "rejected"    // not in use until its definition changes, or a reload succeeds
)

func (s handoverState) inUse() bool   { return s == handoverProvisional || s == handoverDone }
func (s handoverState) pending() bool { return s == handoverProvisional || s == handoverWaiting }

type handoverStatus struct {
	handover
	State  handoverState `json:"state"`
	Digest string        `json:"digest,omitempty"` // of the rejected definition
	Causes []string      `json:"causes,omitempty"` // of the rejection
}

type storedHandovers struct {
	Format    int              `json:"format"`
	Handovers []handoverStatus `json:"handovers"`
}

// Handovers declares the service files of a node that has a [Bridge]. A declaration replaces a bridged
// instance or check only if a comparison finds no obstacle, whether it comes with a reload or with a
// restart. The outcome is stored, because after a boot neither Consul nor the application may be
// running yet. Handovers is safe for concurrent use.
type Handovers struct {
	c *Catalog

	mu     iomutex.Mutex // protects the fields below; acquired before the registry's locks
	files  *Declarations // from the start, or from the last successful reload
	status map[handover]handoverStatus
	saved  string // the contents of handoversFile
}

// StartHandovers declares the part of ds that the node's previous run used. If that run had no bridge,
// there is no bridged instance to preserve, and it declares everything. The caller must call
// [Handovers.Advance] after the bridge's first attempt to read Consul, and then [Handovers.Run].
func (b Bridge) StartHandovers(ds *Declarations) (*Handovers, error) {
	hs := &Handovers{c: b.c, files: ds, status: make(map[handover]handoverStatus)}
	previous, err := hs.load()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		b.c.registry.log.Warn("failed to read which service files have moved from Consul, so this node uses all of them; run 'meshkv compare-consul'", "err", err)
	}
	for _, h := range ds.handovers() {
		switch s := previous[h]; {
		case err != nil:
			hs.set(h, handoverDone)
		case s.State.inUse(), s.State == handoverRejected && s.Digest == ds.digest(h):
			hs.status[h] = s
		default:
			hs.set(h, handoverWaiting)
		}
	}
	if _, err := b.c.Declare(hs.inUse()); err != nil {
		return nil, err
	}
	hs.saveAndReport()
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
func (hs *Handovers) Reload(ctx context.Context, ds *Declarations) (changed bool, err error) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	defer hs.saveAndReport()
	r, comparisons := hs.c.registry, make(map[handover]*comparison)
	r.mu.Lock()
	for _, h := range ds.handovers() {
		if c := r.compare(ds, h, false); c != nil {
			comparisons[h] = c
		}
	}
	r.mu.Unlock()
	runTrials(ctx, r.dial, comparisons)
	if ctx.Err() != nil {
		return false, ctx.Err()
	}
	var obstacles []string
	for h, c := range comparisons {
		obstacles = append(obstacles, c.obstacles...)
		if len(c.obstacles) > 0 && !hs.status[h].State.inUse() {
			hs.reject(ds, h, c.obstacles...)
		}
	}
	if len(obstacles) > 0 {
		return false, errors.New("the move from Consul would change an instance's address, tags or health: " + joinCauses(obstacles))
	}
	if changed, err = hs.c.Declare(ds); err != nil {
		return changed, err
	}
	hs.files = ds
	clear(hs.status)
	for _, h := range ds.handovers() {
		hs.set(h, handoverDone)
	}
	return changed, nil
}

// Advance makes the decisions that need no trial, so it does not wait for any check.
func (hs *Handovers) Advance() { hs.advance() }

// Run completes the handovers that the start has left pending. It returns when none remains, or ctx is done.
func (hs *Handovers) Run(ctx context.Context) {
	for {
		comparisons, pending := hs.advance()
		runTrials(ctx, hs.c.registry.dial, comparisons)
		if !pending || ctx.Err() != nil {
			return
		}
		hs.mu.Lock()
		hs.conclude(comparisons, nil)
		hs.mu.Unlock()
		if wait.Sleep(ctx, handoverInterval) != nil {
			return
		}
	}
}

// advance implements Advance. It returns the comparisons whose trials can run now, and whether any handover was pending.
func (hs *Handovers) advance() (needTrials map[handover]*comparison, pending bool) {
	hs.mu.Lock()
	defer hs.mu.Unlock()
	r, needTrials, decided := hs.c.registry, make(map[handover]*comparison), make(map[handover]*comparison)
	var unreadable []handover
	r.mu.Lock()
	for h, s := range hs.status {
		if !s.State.pending() {
			continue
		}
		pending = true
		switch c := r.compare(hs.files, h, s.State.inUse()); {
		case !r.bridgeCurrent:
			if s.State == handoverWaiting {
				unreadable = append(unreadable, h)
			}
		case c == nil:
			decided[h] = new(comparison)
		case r.drainsOwnInstance(h.Service):
		case len(c.obstacles) > 0, len(c.trials) == 0 && !c.incomplete:
			decided[h] = c
		case !c.incomplete: // after a boot, Consul's checks are critical until the application runs
			needTrials[h] = c
		}
	}
	r.mu.Unlock()
	hs.conclude(decided, unreadable)
	return needTrials, pending
}

// drainsOwnInstance reports whether a client keeps the instance in maintenance at this node, which would
// end if the bridged instance returned. The caller holds r.mu.
func (r *registry) drainsOwnInstance(id string) bool {
	e := r.entries[id]
	return id != "" && e != nil && e.Maintenance
}

// conclude applies the outcome of finished comparisons, and puts the declarations in provisional into use.
// It skips the handovers that a reload has decided meanwhile. The caller holds hs.mu.
func (hs *Handovers) conclude(comparisons map[handover]*comparison, provisional []handover) {
	if len(comparisons)+len(provisional) == 0 {
		return
	}
	before := maps.Clone(hs.status)
	for _, h := range provisional {
		hs.set(h, handoverProvisional)
	}
	for h, c := range comparisons {
		switch {
		case !before[h].State.pending():
		case len(c.obstacles) > 0:
			hs.reject(hs.files, h, c.obstacles...)
		default:
			hs.set(h, handoverDone)
		}
	}
	_, err := hs.c.declare(hs.inUse(), true)
	if errors.Is(err, client.ErrDraining) {
		hs.status = before
		return
	}
	if err != nil { // such as a conflict with a client's registration, which a reload would reject too
		for h, s := range hs.status {
			if s.State.inUse() && !before[h].State.inUse() {
				hs.reject(hs.files, h, err.Error())
			}
		}
		if _, err := hs.c.declare(hs.inUse(), true); err != nil {
			hs.c.registry.log.Warn("failed to apply the service files; run 'meshkv reload'", "err", err)
		}
	}
	hs.saveAndReport()
}

func (hs *Handovers) set(h handover, state handoverState) {
	hs.status[h] = handoverStatus{handover: h, State: state}
}

func (hs *Handovers) reject(ds *Declarations, h handover, causes ...string) {
	hs.status[h] = handoverStatus{h, handoverRejected, ds.digest(h), slices.Sorted(slices.Values(causes))}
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

// saveAndReport stores the state, and reports the rejections as a problem of the bridge. A node
// must start with a full disk, so a failure is only logged. The caller holds hs.mu.
func (hs *Handovers) saveAndReport() {
	all := slices.SortedFunc(maps.Values(hs.status), func(a, b handoverStatus) int {
		return cmp.Or(strings.Compare(a.Service, b.Service), strings.Compare(a.NodeCheck, b.NodeCheck))
	})
	var causes []string
	for _, s := range all {
		causes = append(causes, s.Causes...)
	}
	var cause string
	if len(causes) > 0 {
		cause = "this node has rejected definitions in its service files, and leaves them to its Consul agent: " + truncate(joinCauses(causes), maxOutput)
	}
	hs.c.Bridge().Report("service-files", cause, "correct or remove those definitions, and run 'meshkv reload'")

	r := hs.c.registry
	text, _ := json.Marshal(storedHandovers{handoversFormat, all}) // it holds only strings
	if text = append(text, '\n'); r.store.dir == "" || string(text) == hs.saved {
		return
	}
	if err := r.store.replace(filepath.Join(r.store.dir, handoversFile), text); err != nil {
		r.log.Warn("failed to save which service files have moved from Consul; run 'meshkv reload' before you restart this node", "err", err)
		return
	}
	hs.saved = string(text)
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
