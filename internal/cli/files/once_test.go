//go:build linux || darwin

package files

import (
	"maps"
	"testing"
	"time"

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
