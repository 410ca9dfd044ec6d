// Package upgrade records that a rolling upgrade has finished.
//
// Some features never reach an older member, but store something that the older version would
// misread, such as a service definition in a newer format. A node withholds them during an
// upgrade only so that it can itself be downgraded. Once all members have had a protocol level,
// applications may rely on its features, so these stay available even if a member is
// downgraded later.
//
// A feature that older members must understand needs their present level instead.
package upgrade

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// File is the name of the file in the data directory that holds the mark, in decimal.
const File = "upgraded"

const (
	pollInterval      = 2 * pulse.Beat
	saveRetryInterval = time.Minute
)

// Config holds the dependencies of a [Mark].
type Config struct {
	Path string // empty if the node stores nothing on disk
	// Known returns the level that the members which this node has heard of support.
	Known func() int
	// Confirmed returns the level that all members support, or 0 while the list of members
	// may be incomplete.
	Confirmed func() int
	Logger    *slog.Logger
}

// A Mark is the highest protocol level that all members have supported at the same time. It is
// safe for concurrent use.
type Mark struct {
	cfg     Config
	reached atomic.Int64 // written only by Load and Run
}

// Load returns the stored mark. It calls none of the functions in cfg.
func Load(cfg Config) *Mark {
	m := &Mark{cfg: cfg}
	if cfg.Path == "" {
		return m
	}
	text, err := os.ReadFile(cfg.Path)
	level := 0
	if err == nil {
		level, err = strconv.Atoi(strings.TrimSpace(string(text)))
	}
	if err == nil {
		m.reached.Store(int64(level))
	} else if !errors.Is(err, fs.ErrNotExist) {
		cfg.Logger.Warn("cannot read the record of the last upgrade; newer features are unavailable while a member runs an older version", "file", cfg.Path, "err", err)
	}
	return m
}

// Level returns the level whose features this node may store: the mark, or the present level of
// the members if that is higher.
func (m *Mark) Level() int { return max(int(m.reached.Load()), m.cfg.Known()) }

// Run raises and stores the mark as members are upgraded. It returns when ctx is done, or when
// the mark has reached the level of this version.
func (m *Mark) Run(ctx context.Context) {
	for saved := int(m.reached.Load()); saved < protocol.Latest; {
		delay := pulse.Until(time.Now(), pollInterval)
		if level := max(m.cfg.Confirmed(), int(m.reached.Load())); level > saved {
			m.reached.Store(int64(level))
			err := m.save(level)
			if err == nil {
				saved = level
				continue
			}
			m.cfg.Logger.Warn("cannot record that all members are upgraded; will retry", "err", err)
			delay = saveRetryInterval
		}
		if wait.Sleep(ctx, delay) != nil {
			return
		}
	}
}

func (m *Mark) save(level int) error {
	if m.cfg.Path == "" {
		return nil
	}
	return durable.ReplaceFile(m.cfg.Path, fmt.Appendln(nil, level))
}
