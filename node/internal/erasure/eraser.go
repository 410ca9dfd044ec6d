// Package erasure erases past values from the memory and the files of every node.
// docs/design/erasure.md has the design.
//
// An erasure is a record in the keyspace registry (system.Erasure), so it also reaches the nodes that
// return later. Each node's [Eraser] executes the records that it has not finished yet. Every step
// can be repeated, and the file [File] lists an erasure only after its last step.
package erasure

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/internal/history"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/readreplica"
	"github.com/meshkv/meshkv/node/internal/removed"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/strongspace"
	"github.com/meshkv/meshkv/node/internal/system"
	"github.com/meshkv/meshkv/storage"
)

// File is the file in the data directory that lists the erasures which the node has finished.
const File = "erased"

const (
	pollInterval = 2 * pulse.Beat
	// retryDelay is the minimum delay after a failure to rewrite the files.
	retryDelay = 15 * time.Second
	// restRatio limits the time spent on retries, and on implied erasures, which scripts may cause at any
	// rate. After rewriting its files, the node postpones both for this multiple of the time that it took.
	restRatio = 10
)

// Config holds the dependencies of an [Eraser].
type Config struct {
	Name      string
	DataDir   string // empty if the node stores nothing on disk
	Store     storage.Store
	Writer    *storage.Writer // nil if DataDir is empty
	Registry  *system.Registry
	Replicas  *replicas.Set
	Strong    *strongspace.Manager
	Mirrors   *readreplica.Mirrors
	Ordered   *readreplica.OrderedReplicas
	Removed   *removed.Keeper
	Directory *peers.Directory
	Forwarder *forward.Forwarder
	History   *history.Keeper
	Router    client.Caller
	IsRemoved func(system.Generation) bool
	Now       func() time.Time
	Logger    *slog.Logger
}

// A record is the content of [File].
type record struct {
	Format   int                `json:"format"`
	Finished map[string]outcome `json:"finished"` // by erasure ID
}

const recordFormat = 1

// An outcome describes an erasure that the node has finished.
type outcome struct {
	// Replicas has the kinds of replica that were purged. A replica of another kind may later get the
	// values from a node that has not erased them yet, so the node then repeats the erasure.
	Replicas    replicaKinds `json:"replicas"`
	Unsupported bool         `json:"unsupported,omitempty"`
	Detail      string       `json:"detail,omitempty"`
}

// An Eraser starts erasures, executes them at one node, and reports their progress. It is safe for
// concurrent use.
type Eraser struct {
	cfg  Config
	run  string        // random; identifies this run of the node
	wake chan struct{} // capacity 1; makes Run look for work now

	// These fields are used only by Run.
	retryAt   map[string]time.Time // by erasure ID
	restUntil time.Time            // see restRatio
	// forgotten has the replicas that have forgotten the values of each unfinished erasure, by its ID.
	// They do so only once, because it can force their watches to resync.
	forgotten map[string]replicaKinds

	mu       sync.Mutex         // protects the fields below, which only Run modifies
	finished map[string]outcome // by erasure ID
	waiting  map[string]string  // by erasure ID: why it is not finished
}

// New returns an Eraser. If it cannot read its file, it repeats all erasures.
func New(cfg Config) *Eraser {
	e := &Eraser{cfg: cfg, run: rand.Text(), wake: make(chan struct{}, 1), finished: make(map[string]outcome)}
	e.retryAt, e.forgotten = make(map[string]time.Time), make(map[string]replicaKinds)
	if cfg.DataDir == "" {
		return e
	}
	var r record
	text, err := os.ReadFile(filepath.Join(cfg.DataDir, File))
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	if err == nil && r.Format == recordFormat {
		maps.Copy(e.finished, r.Finished)
	} else if !errors.Is(err, fs.ErrNotExist) {
		cfg.Logger.Warn("cannot read the list of finished erasures, so this node repeats them", "format", r.Format, "err", err)
	}
	return e
}

// Run executes erasures, and deletes the expired copies of removed keyspaces, until ctx is done.
func (e *Eraser) Run(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.wake:
		case <-timer.C:
		}
		e.cfg.Removed.Sweep()
		if all := e.cfg.Registry.Erasures(); len(all) > 0 {
			e.step(ctx, all)
		}
		timer.Reset(pulse.Until(time.Now(), pollInterval))
	}
}

// A job is an erasure that the node is executing.
type job struct {
	*system.Erasure
	first   bool // the node has never finished the erasure
	outcome outcome
}

// step executes all unfinished erasures that wait for nothing. They share the expensive steps.
func (e *Eraser) step(ctx context.Context, all []*system.Erasure) {
	historyErr := e.cfg.History.Erase(ctx, all, e.tag)
	waiting := make(map[string]string)
	var jobs []*job
	for _, erasure := range all {
		last, done := e.finished[erasure.ID]
		kinds := e.replicasOf(erasure)
		switch {
		case done && kinds&^last.Replicas == 0:
			continue
		case time.Now().Before(e.retryAt[erasure.ID]):
			waiting[erasure.ID] = e.waiting[erasure.ID]
			continue
		}
		delete(e.retryAt, erasure.ID)
		if err := errors.Join(e.prepare(erasure, kinds), historyErr); err != nil {
			waiting[erasure.ID] = err.Error()
			continue
		}
		if waiting[erasure.ID] = "rewriting its files"; erasure.Implied && time.Now().Before(e.restUntil) {
			continue
		}
		jobs = append(jobs, &job{erasure, !done, outcome{Replicas: kinds | last.Replicas, Unsupported: last.Unsupported, Detail: last.Detail}})
	}
	maps.DeleteFunc(e.forgotten, func(id string, _ replicaKinds) bool { return waiting[id] == "" })
	e.publish(e.finished, waiting)
	if len(jobs) == 0 {
		return
	}

	start := time.Now()
	failed := e.purge(ctx, all, jobs)
	e.restUntil = time.Now().Add(restRatio * time.Since(start))
	e.conclude(ctx, all, jobs, failed)
}

// prepare makes the node's replicas forget the past values. It returns an error that says what the node
// waits for before it can rewrite its files.
func (e *Eraser) prepare(erasure *system.Erasure, kinds replicaKinds) error {
	if last, ok := e.forgotten[erasure.ID]; !ok || last != kinds {
		if err := e.forget(erasure); err != nil {
			return err
		}
		e.forgotten[erasure.ID] = kinds
	}
	if e.cfg.Removed.Saving() {
		return errors.New("saving the copy of a removed keyspace")
	}
	return nil
}

// conclude saves and publishes the outcome of the jobs, and forgets the erasures that are not among all.
func (e *Eraser) conclude(ctx context.Context, all []*system.Erasure, jobs []*job, failed map[string]error) {
	finished, waiting := make(map[string]outcome), maps.Clone(e.waiting)
	for _, erasure := range all {
		if last, done := e.finished[erasure.ID]; done {
			finished[erasure.ID] = last
		}
	}
	for _, j := range jobs {
		if failed[j.ID] == nil {
			finished[j.ID] = j.outcome
		}
	}
	saveErr := e.save(finished)
	if saveErr != nil {
		finished = e.finished
	}
	for _, j := range jobs {
		if err := errors.Join(failed[j.ID], saveErr); err == nil {
			delete(waiting, j.ID)
			delete(e.forgotten, j.ID)
			e.cfg.Logger.Info("erased past values", "keyspace", j.Name, "erasure", j.ID)
		} else if ctx.Err() == nil {
			waiting[j.ID], e.retryAt[j.ID] = err.Error(), time.Now().Add(max(retryDelay, time.Until(e.restUntil)))
			e.cfg.Logger.Warn("cannot erase past values from this node's files; will retry", "keyspace", j.Name, "erasure", j.ID, "err", err)
		}
	}
	e.publish(finished, waiting)
}

// tag identifies an erasure to the history. While the erasure is unfinished, the tag changes at each start,
// because a replica that catches up may record the value before the history knows the erasure again.
func (e *Eraser) tag(erasure *system.Erasure) string {
	if _, done := e.finished[erasure.ID]; done {
		return erasure.ID
	}
	return erasure.ID + e.run
}

func (e *Eraser) publish(finished map[string]outcome, waiting map[string]string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.finished, e.waiting = finished, waiting
}

func (e *Eraser) save(finished map[string]outcome) error {
	if e.cfg.DataDir == "" {
		return nil
	}
	text, err := json.Marshal(record{recordFormat, finished})
	if err != nil {
		return err
	}
	return durable.ReplaceFile(filepath.Join(e.cfg.DataDir, File), text)
}

// Progress returns how far this node has come with the erasure that has the given ID.
func (e *Eraser) Progress(id string) client.ErasureNode {
	unsearchable := e.unsearchable(id)
	e.mu.Lock()
	defer e.mu.Unlock()
	o, done := e.finished[id]
	reason, waits := e.waiting[id]
	n := client.ErasureNode{Name: e.cfg.Name, State: client.ErasurePending, Detail: reason}
	switch {
	case waits:
	case !done:
		wait.Notify(e.wake)
		n.Detail = "has not started yet"
	case o.Unsupported:
		n.State, n.Detail = client.ErasureUnsupported, o.Detail
	case len(unsearchable) > 0:
		n.State = client.ErasureUnsupported
		n.Detail = "cannot search the damaged files in " + strings.Join(unsearchable, ", ") + "; check whether you need their other data, and then delete them"
	default:
		n.State = client.ErasureDone
	}
	return n
}
