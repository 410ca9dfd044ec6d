package history

import (
	"log/slog"
	"path/filepath"
	"time"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/scratch"
	"github.com/meshkv/meshkv/node/internal/peers"
)

const logDir = "history"

// FilesConfig holds the dependencies of [Files].
type FilesConfig struct {
	DataDir   string // empty if the node stores nothing on disk
	Temporary bool   // see node.Config.TemporaryHistory
	// Server is true if the node can have strong keyspaces. Without a directory, it keeps their
	// history in a temporary one, like their Raft logs.
	Server    bool
	NoSync    bool
	Directory *peers.Directory
	Now       func() time.Time
	Logger    *slog.Logger
}

// Files is a node's history on disk. The store of eventual keyspaces waits for it, and a [Keeper]
// decides what it contains.
type Files struct {
	store     *undolog.Store // nil if the node keeps no history
	tempDir   *scratch.Dir   // nil if the node has a data directory
	seniority int64
	log       *slog.Logger
}

// OpenFiles opens the history. [Keeper.Run] closes it.
func OpenFiles(cfg FilesConfig) *Files {
	f := &Files{log: cfg.Logger}
	dir := cfg.DataDir
	if dir == "" {
		if !cfg.Server && !cfg.Temporary {
			return f
		}
		var err error
		if f.tempDir, err = scratch.New("history", cfg.Logger); err != nil {
			cfg.Logger.Warn("cannot create a temporary directory, so this node keeps no history of keyspaces", "err", err)
			return f
		}
		dir = f.tempDir.Path()
	}
	if cfg.DataDir != "" || cfg.Temporary {
		f.seniority = loadSeniority(&cfg, dir)
	}
	f.store = undolog.NewStore(undolog.Options{
		Dir: filepath.Join(dir, logDir), Now: cfg.Now, NoSync: cfg.NoSync || cfg.DataDir == "", Logger: cfg.Logger,
		Space:       func() (free, size int64) { return durable.Space(dir) },
		AbsentSince: cfg.absentSince,
	})
	return f
}

// absentSince implements undolog.Options.AbsentSince.
func (cfg *FilesConfig) absentSince(node string) time.Time {
	const (
		detectionTime = 15 * time.Second // from a failure until the mesh reports it
		catchUpTime   = time.Minute      // from a member's return until its writes have arrived
	)
	m := cfg.Directory.View().Member(node)
	since := m.Since
	switch {
	case node == "":
		return time.Time{}
	case !m.Alive():
	case m.PreviousSince.IsZero() || time.Since(m.Since) > catchUpTime:
		return time.Time{}
	default:
		since = m.PreviousSince
	}
	return cfg.Now().Add(-time.Since(since) - detectionTime)
}

// Seniority returns when the node first started with its disk, in Unix milliseconds, or 0 if it
// keeps no history of eventual keyspaces.
func (f *Files) Seniority() int64 { return f.seniority }

// Barrier must be called before the changes of eventual keyspaces are committed; see
// [undolog.Store.Barrier].
func (f *Files) Barrier(needed func() bool) { f.store.Barrier(needed) }

func (f *Files) close() {
	f.store.Close()
	if f.tempDir == nil {
		return
	}
	if err := f.tempDir.Remove(); err != nil {
		f.log.Warn("failed to remove a temporary directory", "err", err)
	}
}
