//go:build linux || darwin

package files

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

var (
	breaksService = tree{"verdict": "break service"}
	watchWeb      = pushOptions{Service: "web", HealthyFor: 5 * time.Second}
)

func TestNewHostRetriesTheNewestPush(t *testing.T) {
	runFleet(t, 1, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		h := f.hosts[0]
		h.kill()
		nodetest.Settle(time.Second)
		for _, files := range []tree{v1, breaksService, v1} {
			f.push(h.Machine, files)
		}
		h.failReload.Store(true)
		h.start()
		f.await(v1, h)
		if f.everLoaded(breaksService) != nil {
			t.Error("the host loaded the push that was rolled back")
		}
	})
}

func TestFailedStageReturnsToAnAbandonedFirstPush(t *testing.T) {
	runFleet(t, 2, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		f.registerServices()
		job := f.startPush(f.agents[1], v1, "1,100%", watchWeb)
		f.await(v1, f.hosts[0])
		job.kill()
		nodetest.Settle(2 * Lease)
		wantError(t, f.startPush(f.agents[1], breaksService, "1,100%", watchWeb).wait(), "502 Bad Gateway")
		nodetest.Settle(time.Minute)
		f.await(v1, f.hosts[0])
	})
}

func TestRevertDoesNotWaitForACheck(t *testing.T) {
	runFleet(t, 1, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		f.registerServices()
		h := f.hosts[0]
		f.push(h.Machine, v1)
		long := pushOptions{Wait: time.Minute, Service: "web", HealthyFor: time.Minute}
		wantError(t, f.startPush(h.Machine, tree{"verdict": "hang check"}, "", long).wait(), "timed out")
		job := f.startPush(h.Machine, v2, "100%", long)
		f.await(v2, h)
		nodetest.Settle(2 * idleEvery) // the check is due again
		job.cancel()
		nodetest.Settle(time.Second)
		if got := h.serving(); !maps.Equal(got, v1) {
			t.Errorf("the host serves %v", got)
		}
		wantError(t, job.wait(), "withdrawn")
	})
}

func TestRollbackSelectsAPushThatRan(t *testing.T) {
	runFleet(t, 1, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		m := f.agents[0]
		want := f.push(m, v1).Push.ID
		for _, files := range []tree{{"verdict": "fail reload"}, {"verdict": "fail check"}, v2} {
			t.Log(f.startPush(m, files, "", pushOptions{}).wait())
			if _, got, err := f.store(m).Load(t.Context(), ""); err != nil || got.ID != want {
				t.Errorf("after %v: got push %s, %v; want %s", files, got.ID, err, want)
			}
		}
	})
}

func TestPushReplacesAnEditedFile(t *testing.T) {
	runFleet(t, 1, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		h := f.hosts[0]
		first := f.push(h.Machine, v1)
		edits := tree{"a": "changed next", "only-1": "removed next", "sub/b": "unchanged next"}
		for name, data := range edits { // as "sed -i" does
			must(t, os.Rename(filepath.Join(writeTree(t, tree{"new": data}), "new"), filepath.Join(h.dir, name)))
		}
		f.push(h.Machine, v2)
		f.await(v2, h)
		saved := filepath.Join(h.dir, ".meshkv/edited", first.Push.ID)
		if got := readTree(saved); !maps.Equal(got, edits) {
			t.Errorf("saved %v", got)
		}
		snap, err := f.store(h.Machine).Snapshot(t.Context())
		must(t, err)
		if got := snap.Hosts[0].Warning; !strings.Contains(got, saved) {
			t.Errorf("the host reports %q", got)
		}
	})
}

func TestSyncRepairsLinksWithoutItsNode(t *testing.T) {
	runFleet(t, 1, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		h := f.hosts[0]
		f.push(h.Machine, v1)
		h.Crash()
		must(t, os.RemoveAll(filepath.Join(h.dir, "sub")))
		f.await(v1, h)
		must(t, os.Rename(filepath.Join(writeTree(t, v2), "a"), filepath.Join(h.dir, "a")))
		f.await(v1, h)
	})
}

func TestSyncRebuildsADeletedDirectory(t *testing.T) {
	for name, damage := range map[string]func(dir string) error{
		"deleted":       os.RemoveAll,
		"moved":         func(dir string) error { return os.Rename(dir, filepath.Join(t.TempDir(), "old")) },
		"state deleted": func(dir string) error { return os.RemoveAll(filepath.Join(dir, ".meshkv")) },
		"trees deleted": func(dir string) error { return os.RemoveAll(filepath.Join(dir, ".meshkv/trees")) },
	} {
		t.Run(name, func(t *testing.T) {
			runFleet(t, 1, func(t *testing.T, f *fleet) {
				f.addHosts(f.agents...)
				h := f.hosts[0]
				f.push(h.Machine, v1)
				nodetest.Settle(time.Second) // RemoveAll fails if sync is still writing
				must(t, damage(h.dir))
				f.await(v1, h)
				nodetest.Settle(time.Second)
				must(t, damage(h.dir))
				f.push(h.Machine, v2)
				f.await(v2, h)
			})
		})
	}
}

func TestRollbackPassesACheckThatReadsTheLiveFiles(t *testing.T) {
	runLayouts(t, 1, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		m := f.agents[0]
		f.push(m, v1)
		f.push(m, tree{"verdict": "fail later checks"})
		wantError(t, f.startPush(m, v2, "", pushOptions{}).wait(), "in the live files")
		f.push(m, v1)
		f.await(v1, f.hosts...)
	})
}

func TestPushIsRetriedOnceTheServiceRuns(t *testing.T) {
	runLayouts(t, 1, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		h := f.hosts[0]
		f.push(h.Machine, v1)
		h.down.Store(true)
		wantError(t, f.startPush(h.Machine, v2, "", pushOptions{}).wait(), "the reload failed")
		nodetest.Settle(20 * time.Second)
		h.down.Store(false)
		f.await(v2, h)
	})
}

func TestFailedAdoptionRestoresTheOriginalsOnce(t *testing.T) {
	runFleet(t, 1, func(t *testing.T, f *fleet) {
		f.copies = true
		f.addHosts(f.agents...)
		h := f.hosts[0]
		must(t, os.WriteFile(filepath.Join(h.dir, "verdict"), []byte("original"), 0o644))
		wantError(t, f.startPush(h.Machine, tree{"verdict": "fail reload", "new": ""}, "", pushOptions{}).wait(), "the reload failed")
		nodetest.Settle(time.Minute)
		f.await(tree{"verdict": "original"}, h)
		if len(h.loaded) != 1 {
			t.Errorf("the service has loaded %v", h.loaded)
		}
		f.registerServices()
		wantError(t, f.startPush(h.Machine, breaksService, "100%", watchWeb).wait(), "502")
		f.await(tree{"verdict": "original"}, h)
	})
}
