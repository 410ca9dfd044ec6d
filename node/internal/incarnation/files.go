package incarnation

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/report"
)

// The files that a Manager keeps in the data directory.
const (
	incarnationFile = "incarnation" // "NAME INC": the node name and incarnation of the last run
	stoppedFile     = "stopped"     // one line "INC" for each of endedIncs; exists from a clean stop to the next start
	originsFile     = "origins"     // one line "INC NAME" for each known incarnation of any node
)

// maxOrigins bounds the number of lines in originsFile, which records the node name of
// each incarnation. The oldest incarnations are left out.
const maxOrigins = 4096

// Last returns the node name and the incarnation (writer ID) that last used a data
// directory, or zero values if none are recorded. The caller must not write under the
// returned incarnation.
func Last(dir string) (name string, inc crdt.Inc, err error) {
	path := filepath.Join(dir, incarnationFile)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", 0, nil
	} else if err != nil {
		return "", 0, err
	}
	name, hex, _ := strings.Cut(strings.TrimSpace(string(b)), " ")
	n, err := strconv.ParseUint(hex, 16, 64)
	if err != nil {
		return "", 0, fmt.Errorf("read this node's previous incarnation (writer ID): file %s has malformed contents %q", path, b)
	}
	return name, crdt.Inc(n), nil
}

// persist atomically records in the data directory that this node writes under the
// incarnation (writer ID) inc. After a restart, the node uses that record to mark inc
// as ended, which deletes the ephemeral keys of inc.
//
// A full disk is not an error, because RunRenewals retries the write. If the node
// restarts before a retry succeeds, those ephemeral keys stay hidden, but are deleted
// only when the cluster reaps inc as a failed member.
func (m *Manager) persist(inc crdt.Inc) error {
	err := durable.ReplaceFile(filepath.Join(m.cfg.DataDir, incarnationFile), fmt.Appendf(nil, "%s %s\n", m.cfg.DataDirName, inc))
	if oserr.DiskFull(err) {
		m.log.Debug("cannot write the incarnation file because the disk is full; will retry", "err", err)
		wait.Notify(m.diskFull)
		return nil
	}
	if err != nil {
		return fmt.Errorf("%w: write incarnation file: %w", report.ErrDataDir, err)
	}
	return nil
}

// previousIncarnation returns the incarnation of the node's previous run, or 0 if the data directory has none.
func previousIncarnation(cfg *Config) crdt.Inc {
	if cfg.DataDir == "" {
		return 0
	}
	name, previous, err := Last(cfg.DataDir)
	if err != nil {
		cfg.Logger.Warn("cannot read this node's previous writer ID (incarnation) from the data directory. Ephemeral keys from before the restart stay hidden, but will be deleted later than usual", "err", err)
	}
	if name != cfg.Name || previous == cfg.Env.Inc {
		return 0
	}
	return previous
}

// SupersedePrevious marks the incarnation (writer ID) of this node's previous run as
// ended, and records the current incarnation in its place. It is called once at
// startup, if the node has a data directory.
func (m *Manager) SupersedePrevious() error {
	if m.previous != 0 {
		m.Close(m.cfg.Now(), m.previous, m.cfg.Name)
	}
	failpoint.Hit("node.incarnation.before-write")
	err := m.persist(m.cfg.Env.Inc)
	failpoint.Hit("node.incarnation.after-write")
	m.SaveOrigins()
	if err == nil {
		m.takeStopped()
	}
	return err
}

// LoadOrigins loads from disk the node name of each incarnation (writer ID) that was
// known before the restart. Reads need these names to report which node wrote a value,
// and the member list only has the current incarnations. An empty dir has none.
func LoadOrigins(dir string, owners *keyspace.Owners, log *slog.Logger) {
	if dir == "" {
		return
	}
	b, err := os.ReadFile(filepath.Join(dir, originsFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot read the file that maps writer IDs to node names; reads may not report which node wrote an older value", "err", err)
	}
	for line := range strings.Lines(string(b)) {
		hex, name, _ := strings.Cut(strings.TrimSpace(line), " ")
		if inc, err := strconv.ParseUint(hex, 16, 64); err == nil && name != "" {
			owners.Remember(crdt.Inc(inc), name)
		}
	}
}

// SaveOrigins persists the node names of the known incarnations for LoadOrigins.
func (m *Manager) SaveOrigins() {
	if m.cfg.DataDir == "" {
		return
	}
	names := m.cfg.Owners.Names()
	incs := slices.Sorted(maps.Keys(names)) // oldest first
	var b []byte
	for _, inc := range incs[max(0, len(incs)-maxOrigins):] {
		b = fmt.Appendf(b, "%s %s\n", inc, names[inc])
	}
	if err := durable.ReplaceFile(filepath.Join(m.cfg.DataDir, originsFile), b); err != nil {
		m.log.Warn("failed to save the file that maps writer IDs to node names; after a restart, reads may not report which node wrote an older value", "err", err)
	}
}
