package sim

import (
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// A hundred nodes start on two cores. With the first release's behavior, late replies
// cause false failure detections, whose extra work prolongs the overload. With the
// current behavior, the load subsides.
func TestOverloadEnds(t *testing.T) {
	tier.RequireLong(t)
	cfg := small(100)
	cfg.Zones, cfg.Cores = 1, 2
	today, err := RunCrowd(cfg, 25*time.Second)
	must(t, err)
	if !today.Settled() || today.Failed > 0 {
		t.Errorf("CPUs saturated until %v, %d false failure detections", today.Full, today.Failed)
	}
	cfg.Released = true
	released, err := RunCrowd(cfg, 25*time.Second)
	must(t, err)
	if released.Full < 2*today.Full || released.Failed == 0 { // it may recover eventually, but must take much longer
		t.Errorf("the first release recovered after %v with %d false failure detections; want a feedback loop", released.Full, released.Failed)
	}
}

// Without Config.Cores, the nodes do not use the shared machine.
func TestNoSharedCores(t *testing.T) {
	f := New(small(5))
	must(t, f.RunFor(5*time.Second))
	if f.Host() != (Host{}) {
		t.Errorf("Host() = %+v, want zero", f.Host())
	}
}
