package upgrade

import (
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/model/protocol"
)

// members are the levels that a Mark observes.
type members struct{ known, confirmed atomic.Int64 }

func (c *members) load(path string) *Mark {
	return Load(Config{
		Path:      path,
		Known:     func() int { return int(c.known.Load()) },
		Confirmed: func() int { return int(c.confirmed.Load()) },
		Logger:    slog.New(slog.DiscardHandler),
	})
}

// set changes the levels, and lets a running Mark observe them.
func (c *members) set(known, confirmed int) {
	c.known.Store(int64(known))
	c.confirmed.Store(int64(confirmed))
	time.Sleep(2 * pollInterval)
}

func TestMarkOutlastsDowngrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const old, latest = protocol.Latest - 2, protocol.Latest
		var c members
		path := filepath.Join(t.TempDir(), File)
		m := c.load(path)
		go m.Run(t.Context())
		for _, step := range []struct {
			name                          string
			known, confirmed, want, saved int
		}{
			{"no member is known yet", latest, 0, latest, 0},
			{"an older member appears", old, old, old, old},
			{"the upgrade finishes", latest, latest, latest, latest},
			{"a member is downgraded", old, old, latest, latest},
		} {
			c.set(step.known, step.confirmed)
			if got, saved := m.Level(), new(members).load(path).Level(); got != step.want || saved != step.saved {
				t.Errorf("%s: level %d, and %d after a restart; want %d and %d", step.name, got, saved, step.want, step.saved)
			}
		}
	})
}

func TestMarkIsSavedWhenDiskRecovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c members
		path := filepath.Join(t.TempDir(), "missing", File)
		m := c.load(path)
		go m.Run(t.Context())
		c.set(protocol.Latest, protocol.Latest)
		c.set(1, 1)
		if err := os.Mkdir(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		time.Sleep(saveRetryInterval)
		if got := c.load(path).Level(); got != protocol.Latest {
			t.Errorf("level %d after a restart, want %d", got, protocol.Latest)
		}
	})
}
