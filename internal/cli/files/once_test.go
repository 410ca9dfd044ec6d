//go:build linux || darwin

package files

import (
	"context"
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestBootSkipsPushThatTheServiceHasRefused(t *testing.T) {
	runLayouts(t, 2, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents[0])
		h, bad := f.hosts[0], tree{"verdict": "fail reload"}
		f.push(h.Machine, v1)
		wantError(t, f.startPush(h.Machine, bad, "", pushOptions{}).wait(), "cannot bind")
		wantError(t, f.startPush(h.Machine, tree{"verdict": "fail reload", "fix": ""}, "100%", pushOptions{}).wait(), "cannot bind")
		h.kill()
		wantError(t, h.syncAtBoot(), "its reload has failed on this host before")
		if got := readTree(h.dir); !maps.Equal(got, v1) {
			t.Errorf("got the files %q, want %q", got, v1)
		}
		nodetest.Settle(time.Minute)
		wantError(t, f.startPush(h.Machine, bad, "", pushOptions{IfChanged: true}).wait(), "it failed on "+h.Name())
	})
}

func TestBootSkipsPushThatOtherHostsHaveRefused(t *testing.T) {
	runLayouts(t, 3, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents[0], f.agents[1])
		up, down := f.hosts[0], f.hosts[1]
		f.push(up.Machine, v1)
		down.kill()
		nodetest.Settle(time.Second)
		wantError(t, f.startPush(up.Machine, unloadable, "", pushOptions{}).wait(), "cannot bind")
		nodetest.Settle(time.Second)
		fresh := &host{Machine: f.agents[2], f: f, dir: t.TempDir(), stateDir: t.TempDir(), copies: f.copies}
		for _, h := range []*host{down, fresh} {
			wantError(t, h.syncAtBoot(), "its reload has failed on "+up.Name())
			h.wantFiles(v1)
		}
	})
}

func TestBootAppliesPushThatWorksOnAnyHost(t *testing.T) {
	runFleet(t, 3, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		odd, down := f.hosts[0], f.hosts[1]
		f.push(odd.Machine, v1)
		down.kill()
		odd.failReload.Store(true)
		wantError(t, f.startPush(odd.Machine, v2, "", pushOptions{}).wait(), "cannot bind")
		nodetest.Settle(time.Second)
		must(t, down.syncAtBoot())
		down.wantFiles(v2)
	})
}

var unloadable = tree{"verdict": "fail reload"}

func (h *host) wantFiles(want tree) {
	h.f.t.Helper()
	if got := readTree(h.dir); !maps.Equal(got, want) {
		h.f.t.Errorf("%s has the files %q, want %q", h.Name(), got, want)
	}
}

// syncOnce runs "sync --once" with a reload command.
func (h *host) syncOnce() error {
	o := h.syncOptions()
	o.Once, o.Disk.BeforeStep = true, nil
	return Sync(h.f.t.Context(), o)
}

// syncInBackground runs sync without a reload command, until stop is called.
func (h *host) syncInBackground(once bool) (stop func()) {
	o := h.syncOptions()
	o.Once, o.Reload, o.Disk.BeforeStep = once, nil, nil
	ctx, cancel := context.WithCancel(h.f.t.Context())
	done := make(chan error)
	go func() { done <- Sync(ctx, o) }()
	return func() { cancel(); <-done }
}

// bootInto stops sync, and applies at boot a push that no host has tried.
func (h *host) bootInto(files tree) {
	h.f.t.Helper()
	h.kill()
	nodetest.Settle(time.Second)
	h.f.push(h.Machine, files)
	must(h.f.t, h.syncAtBoot())
	h.wantFiles(files)
}

func TestSyncRevertsUntriedPush(t *testing.T) {
	runLayouts(t, 2, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents[0])
		h := f.hosts[0]
		f.push(h.Machine, v1)
		h.bootInto(tree{"verdict": "fail reload", "first": ""})
		h.bootInto(unloadable)
		h.start()
		nodetest.Settle(startTimeout + 2*idleEvery)
		h.wantFiles(v1)
		f.wantStatus("failed .*cannot bind")
		h.kill()
		wantError(t, h.syncAtBoot(), "its reload has failed on this host before")

		h.bootInto(tree{"verdict": "fail reload", "third": ""})
		wantError(t, h.syncOnce(), "cannot bind")
		h.wantFiles(v1)
	})
}

func TestSyncRevertsUntriedAdoption(t *testing.T) {
	runFleet(t, 2, func(t *testing.T, f *fleet) {
		own := tree{"verdict": "original"}
		h := &host{Machine: f.agents[0], f: f, dir: writeTree(t, own), stateDir: t.TempDir(), copies: true, onStep: func() {}, kill: func() {}}
		f.hosts = append(f.hosts, h)
		h.bootInto(unloadable)
		h.down.Store(true)
		wantError(t, h.syncOnce(), "cannot bind")
		h.wantFiles(unloadable)
		h.down.Store(false)
		h.start()
		f.await(own, h)
	})
}

func TestUntriedPushAwaitsTheService(t *testing.T) {
	runLayouts(t, 2, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents[0])
		h := f.hosts[0]
		f.push(h.Machine, v1)
		h.bootInto(v2)
		h.down.Store(true)
		h.start()
		nodetest.Settle(startTimeout - idleEvery)
		h.wantFiles(v2)
		nodetest.Settle(10 * time.Minute)
		h.wantFiles(v2) // the previous files did not reload either
		f.wantStatus("failed .*cannot bind")
		h.down.Store(false)
		nodetest.Settle(time.Minute)
		f.await(v2, h)
	})
}

func TestOnceAwaitsTheService(t *testing.T) {
	runLayouts(t, 2, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents[0])
		h := f.hosts[0]
		f.push(h.Machine, v1)
		h.bootInto(tree{"a": "skipped"})
		h.bootInto(v2)
		h.down.Store(true)
		wantError(t, h.syncOnce(), "cannot bind")
		h.wantFiles(v2)
		time.AfterFunc(startTimeout-idleEvery, func() { h.down.Store(false) })
		must(t, h.syncOnce())
		f.await(v2, h)
	})
}

func TestBootTrustsOnceWithReload(t *testing.T) {
	runFleet(t, 3, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		odd, cron, down := f.hosts[0], f.hosts[1], f.hosts[2]
		f.push(odd.Machine, v1)
		cron.kill()
		down.kill()
		nodetest.Settle(time.Second)
		odd.failReload.Store(true)
		wantError(t, f.startPush(odd.Machine, v2, "", pushOptions{}).wait(), "cannot bind")
		must(t, cron.syncOnce())
		nodetest.Settle(time.Second)
		must(t, down.syncAtBoot())
		down.wantFiles(v2)
	})
}

func TestBootDistrustsSyncWithoutReload(t *testing.T) {
	runFleet(t, 3, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents...)
		up, plain, down := f.hosts[0], f.hosts[1], f.hosts[2]
		f.push(up.Machine, v1)
		plain.kill()
		down.kill()
		defer plain.syncInBackground(false)()
		nodetest.Settle(3 * time.Second)
		wantError(t, f.startPush(up.Machine, unloadable, "", pushOptions{}).wait(), "cannot bind")
		nodetest.Settle(idleEvery)
		plain.wantFiles(unloadable)
		wantError(t, down.syncAtBoot(), "its reload has failed on "+up.Name())
		down.wantFiles(v1)
	})
}

func TestReloadClearsTheRefusal(t *testing.T) {
	runFleet(t, 2, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents[0])
		h := f.hosts[0]
		f.push(h.Machine, v1)
		h.failReload.Store(true)
		wantError(t, f.startPush(h.Machine, v2, "", pushOptions{}).wait(), "cannot bind")
		h.kill()
		must(t, h.syncOnce())
		if id, err := os.ReadFile(filepath.Join(h.dir, plan.StateDir, "refused")); err == nil {
			t.Errorf("push %s is still refused", id)
		}
	})
}

// Version 0.5 would return to that fallback from a later staged push, and skip the live one.
func TestCompletePushHasNoFallbackForVersion05(t *testing.T) {
	runFleet(t, 2, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents[0])
		h := f.hosts[0]
		f.push(h.Machine, v1)
		h.bootInto(v2)
		data, err := os.ReadFile(filepath.Join(h.dir, plan.StateDir, "state.json"))
		must(t, err)
		var state struct{ Live, Fallback plan.Push }
		must(t, json.Unmarshal(data, &state))
		if state.Live.State != plan.Complete || state.Fallback.ID != "" {
			t.Errorf("got the state %s", data)
		}
	})
}

func TestBootWithoutTimeoutAppliesPushOnCutOffNode(t *testing.T) {
	runFleet(t, 2, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents[0])
		h := f.hosts[0]
		f.push(h.Machine, v1)
		h.kill()
		nodetest.Settle(time.Second)
		f.push(h.Machine, v2)
		f.agents[1].Crash()
		nodetest.Settle(time.Minute)
		defer h.syncInBackground(true)()
		nodetest.Settle(idleEvery)
		h.wantFiles(v1)
		nodetest.Settle(time.Minute)
		h.wantFiles(v2)
	})
}

func TestReloadOrErasureEndsTheFallback(t *testing.T) {
	runFleet(t, 2, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents[0])
		h := f.hosts[0]
		wantTrees := func(want int) {
			t.Helper()
			if trees, err := os.ReadDir(filepath.Join(h.dir, plan.StateDir, "trees")); len(trees) != want {
				t.Errorf("got %d trees, want %d: %v", len(trees), want, err)
			}
		}
		f.push(h.Machine, v1)
		h.bootInto(v2)
		wantTrees(2)
		h.start()
		nodetest.Settle(2 * idleEvery)
		wantTrees(1)

		h.bootInto(v1)
		erasure := plan.Erasure{Format: plan.Format, Path: ".env", TimeMs: time.Now().UnixMilli()}
		must(t, f.store(h.Machine).put(t.Context(), site.erasureKey(erasure.Path), erasure.Encode(), nil))
		must(t, h.syncAtBoot())
		wantTrees(1)
	})
}

func TestBootReturnsToPushThatWasRefusedOnce(t *testing.T) {
	runFleet(t, 2, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents[0])
		f.registerServices()
		h := f.hosts[0]
		f.push(h.Machine, v1)
		h.failReload.Store(true)
		wantError(t, f.startPush(h.Machine, v2, "", pushOptions{}).wait(), "cannot bind")
		h.kill()
		h.start()
		f.await(v2, h)
		staged := tree{"a": "staged"}
		j := f.startPush(h.Machine, staged, "100%", pushOptions{Service: "web", HealthyFor: time.Minute})
		f.await(staged, h)
		nodetest.Settle(time.Second)
		h.kill()
		wantError(t, j.wait(), "withdrawn")
		must(t, h.syncAtBoot())
		if got := readTree(h.dir); !maps.Equal(got, v2) {
			t.Errorf("got the files %q, want %q", got, v2)
		}
	})
}

func TestBootAppliesPushThatFoundTheServiceDown(t *testing.T) {
	runFleet(t, 2, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents[0])
		h := f.hosts[0]
		f.push(h.Machine, v1)
		h.down.Store(true)
		wantError(t, f.startPush(h.Machine, v2, "", pushOptions{}).wait(), "cannot bind")
		h.kill()
		must(t, h.syncAtBoot())
	})
}

func TestHostWithPushThatTheNodeHasLost(t *testing.T) {
	runFleet(t, 2, func(t *testing.T, f *fleet) {
		f.addHosts(f.agents[0])
		h := f.hosts[0]
		f.push(h.Machine, v1)
		lost := f.push(h.Machine, v2).Push.ID
		must(t, f.store(h.Machine).delete(t.Context(), site.pushKey(lost)))
		h.kill()
		must(t, h.syncAtBoot()) // the service can start
		f.wantStatus("the node lacks push " + lost)
		h.start()
		nodetest.Settle(time.Minute)
		f.wantStatus("pending .*push the directory again")
		must(t, f.startPush(h.Machine, v1, "", pushOptions{IfChanged: true}).wait())
		f.await(v1, h)
	})
}
