//go:build linux || darwin

package files

import (
	"errors"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestEditInPlaceIsReported(t *testing.T) {
	runLayouts(t, 1, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		h := f.hosts[0]
		f.push(h.Machine, v1)
		must(t, os.WriteFile(filepath.Join(h.dir, "sub/b"), []byte("edit"), 0o644))
		must(t, h.reload(t.Context(), h.dir))
		nodetest.Settle(time.Minute)
		if f.copies {
			f.wantStatus("sub/b was edited on this host and has been replaced")
			f.await(v1, h)
		} else {
			f.wantStatus("a1 modified .*sub/b")
		}
		f.push(h.Machine, v2)
		f.await(v2, h)
		f.wantStatus(`^a1 ok \n$`)
	})
}

func TestEachDirectoryHasItsOwnReport(t *testing.T) {
	runFleet(t, 1, func(t *testing.T, f *fleet) {
		m := f.agents[0]
		f.addHosts(m, m) // at the same instant
		nodetest.Settle(3 * idleEvery)
		f.push(m, v1)
		for _, h := range f.hosts {
			h.kill()
			h.start()
			nodetest.Settle(time.Second)
			h.failReload.Store(true)
			wantError(t, f.startPush(m, v2, "100%", pushOptions{}).wait(), "cannot bind")
			f.await(v1, f.hosts...)
		}
		f.wantStatus(`^a1 .*\na1\+.*\n$`)
	})
}

func TestMetrics(t *testing.T) {
	runFleet(t, 1, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		f.push(f.agents[0], v1)
		wantError(t, f.startPush(f.agents[0], tree{"verdict": "fail check"}, "", pushOptions{}).wait(), "syntax error")
		w := httptest.NewRecorder()
		f.hosts[0].metrics.ServeHTTP(w, nil)
		for _, name := range []string{"push_failed", "applied_total", "rejected_total"} {
			if !strings.Contains(w.Body.String(), "meshkv_files_"+name+`{source="config/site"} 1`) {
				t.Errorf("%s is not 1:\n%s", name, w.Body)
			}
		}
	})
}

func TestLongOutputKeepsBothEnds(t *testing.T) {
	err := Shell(slog.Default(), "echo first; seq 20000; echo last >&2; exit 1", time.Minute)(t.Context(), t.TempDir())
	if got := truncate(fmt.Sprint("the check failed: ", err)); !strings.Contains(got, "first") || !strings.HasSuffix(got, "last") || len(got) > maxReasonBytes {
		t.Errorf("got %q", got)
	}
}

func TestChangeOverReplacesAnEdit(t *testing.T) {
	runFleet(t, 1, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		h := f.hosts[0]
		f.push(h.Machine, v1)
		h.kill()
		must(t, os.WriteFile(filepath.Join(h.dir, "a"), []byte("edit"), 0o644))
		h.copies = true
		h.start()
		nodetest.Settle(time.Second)
		f.await(v1, h)
		f.wantStatus("a1 ok a was edited")
	})
}

func TestReplacementTakesOverItsName(t *testing.T) {
	runFleet(t, 2, func(t *testing.T, f *fleet) {
		predecessor, err := f.agents[1].Node.Hold(t.Context(), client.HoldEntry{Keyspace: site.Keyspace, Key: site.onlineKey("a1")})
		must(t, err)
		nodetest.Settle(5 * time.Second)
		f.addHosts(f.agents[0])
		nodetest.Settle(2 * takeoverTime)
		f.wantStatus("a1~")
		must(t, predecessor.Close())
		nodetest.Settle(2 * idleEvery)
		f.wantStatus(`^a1 ok \n$`)
	})
}

func TestEveryRepairIsReloaded(t *testing.T) {
	runFleet(t, 1, func(t *testing.T, f *fleet) {
		f.copies = true
		f.addHosts(f.agents...)
		h := f.hosts[0]
		f.push(h.Machine, v1)
		edit := func() { must(t, os.WriteFile(filepath.Join(h.dir, "a"), []byte("edit"), 0o644)) }
		for range 2 {
			edit()
			must(t, h.reload(t.Context(), h.dir))
			f.await(v1, h)
		}

		for range 40 {
			edit()
			nodetest.Settle(repairEvery / 2)
		}
		h.kill()
		if n := len(h.loaded); n > 12 {
			t.Errorf("constant edits have caused %d reloads in ten minutes", n)
		}
	})
}

func TestReloadFollowsAPartialRepair(t *testing.T) {
	runFleet(t, 1, func(t *testing.T, f *fleet) {
		f.copies = true
		f.addHosts(f.agents...)
		h := f.hosts[0]
		f.push(h.Machine, v1)
		sub, moved := filepath.Join(h.dir, "sub"), filepath.Join(t.TempDir(), "sub")
		must(t, errors.Join(os.Remove(filepath.Join(h.dir, "a")), os.Rename(sub, moved), os.Symlink(moved, sub), h.reload(t.Context(), h.dir)))
		nodetest.Settle(time.Minute)
		f.wantStatus("sub is a link")
		must(t, errors.Join(os.Remove(sub), os.Rename(moved, sub)))
		f.await(v1, h)
	})
}

func TestModeOutlastsADeletionWhileSyncIsStopped(t *testing.T) {
	runLayouts(t, 1, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		h := f.hosts[0]
		f.push(h.Machine, v1)
		for _, mode := range []os.FileMode{0o700, 0o755} {
			must(t, os.Chmod(h.dir, mode))
			nodetest.Settle(2 * idleEvery)
			h.kill()
			must(t, os.RemoveAll(h.dir))
			h.start()
			f.await(v1, h)
			info, err := os.Stat(h.dir)
			must(t, err)
			if got := info.Mode().Perm(); got != mode {
				t.Errorf("got the mode %o, want %o", got, mode)
			}
		}
	})
}

func TestRestorationAtTheStartIsReloaded(t *testing.T) {
	runLayouts(t, 1, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		h := f.hosts[0]
		f.push(h.Machine, v1)
		h.kill()
		must(t, os.Remove(filepath.Join(h.dir, "a")))
		for range 2 {
			h.start()
			nodetest.Settle(3 * time.Second)
			h.kill()
		}
		want := 1
		if f.copies {
			want = 2
		}
		if len(h.loaded) != want {
			t.Errorf("got %d reloads, want %d", len(h.loaded), want)
		}
	})
}

func TestPendingReloadOutlastsARestart(t *testing.T) {
	runFleet(t, 1, func(t *testing.T, f *fleet) {
		f.copies = true
		f.addHosts(f.agents...)
		h := f.hosts[0]
		f.push(h.Machine, v1)
		must(t, errors.Join(os.Remove(filepath.Join(h.dir, "a")), h.reload(t.Context(), h.dir)))
		h.down.Store(true)
		nodetest.Settle(time.Minute)
		h.kill()
		h.down.Store(false)
		h.start()
		f.await(v1, h)
	})
}

func TestPendingReloadOutlastsARunWithoutTheCommand(t *testing.T) {
	runFleet(t, 2, func(t *testing.T, f *fleet) {
		f.copies = true
		f.addHosts(f.agents[0])
		h := f.hosts[0]
		f.push(h.Machine, v1)
		h.kill()
		must(t, errors.Join(os.Remove(filepath.Join(h.dir, "a")), h.reload(t.Context(), h.dir)))
		must(t, h.syncAtBoot())
		h.start()
		f.await(v1, h)
	})
}

func TestPushAppliedWithoutTheCommandIsReloadedLater(t *testing.T) {
	runLayouts(t, 2, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents[0])
		h := f.hosts[0]
		f.push(h.Machine, v1)
		h.kill()
		nodetest.Settle(time.Minute)
		f.push(h.Machine, v2)
		must(t, h.syncAtBoot())
		h.down.Store(true) // as at boot
		h.start()
		nodetest.Settle(30 * time.Minute)
		f.wantStatus("failed push .*the reload failed")
		h.down.Store(false)
		nodetest.Settle(2 * time.Minute)
		f.wantStatus("ok \n")
		f.await(v2, h)
	})
}
