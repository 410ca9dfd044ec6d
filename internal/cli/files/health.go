package files

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// settleTime is how long after a reload the old process may still answer a health check, because
// many reload commands only send a signal.
const settleTime = time.Second

// extensionStep is how often a host that awaits the update of a TTL check extends its stage.
const extensionStep = 5 * time.Second

// serviceHealth is the state of a service at the host's node. The zero value is healthy.
type serviceHealth struct {
	problem    string // why the service is not healthy
	undecided  bool   // a check has no conclusive result from after the reload
	awaitedTTL string // the ID of such a check, if the node cannot probe it
	drained    bool   // all instances are in maintenance
}

// A healthWatch is what the host has seen of the service since its last reload.
type healthWatch struct {
	since     time.Time // earlier results do not count
	probation plan.Probation
	latest    serviceHealth
	extraWait time.Duration // see plan.Report.ExtraWaitMs
	verified  bool          // the live push has passed its probation
}

func newHealthWatch() healthWatch {
	return healthWatch{since: time.Now().Add(settleTime), extraWait: 2 * settleTime}
}

func (s *syncer) onProbation() bool {
	live := s.dir.State().Live
	return live.StateAt(time.Now()) == plan.Staged && live.Service != "" && !s.skips(live.ID)
}

// observeHealth rejects a staged push whose service has failed. The host does so by itself, so
// that it recovers without the pusher.
func (s *syncer) observeHealth(ctx context.Context) {
	const activity = "read the health of the service"
	w, live := &s.health, s.dir.State().Live
	if !s.onProbation() || time.Now().Before(w.since) {
		s.note(activity, nil)
		s.note(recheckActivity, nil)
		return
	}
	var err error
	lastProblem := w.latest.problem
	w.latest, err = s.readHealth(ctx, live)
	s.note(activity, err)
	w.verified = false
	if w.latest.awaitedTTL != "" { // the check is updated or expires within its TTL
		w.extraWait = time.Since(w.since).Truncate(extensionStep) + 2*extensionStep
	}
	switch {
	case err != nil:
		w.probation.Interrupt()
	case w.latest.drained && lastProblem != "": // the maintenance may be a reaction to the push
		s.setBack(live, harmError{errors.New(lastProblem)})
	case w.latest.drained:
		w.probation = plan.Probation{}
	case !w.latest.undecided:
		var failed bool
		if w.verified, failed = w.probation.Observe(w.latest.problem == "", time.Duration(live.HealthyMs)*time.Millisecond, time.Now()); failed {
			s.setBack(live, harmError{errors.New(w.latest.problem)})
		}
	}
}

const recheckActivity = "ignore health results from before the reload"

func (s *syncer) readHealth(ctx context.Context, p plan.Push) (serviceHealth, error) {
	if s.conn == nil {
		return serviceHealth{}, errNoConnection
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	local, err := s.conn.services.Recheck(ctx, p.Service, time.Since(s.health.since))
	if errors.Is(err, client.ErrBadRequest) {
		s.note(recheckActivity, errors.New("the node runs version 0.5; upgrade it"))
		local, err = s.conn.services.Local(ctx)
	} else if !p.ExtendsWait && healthOf(p.Service, local.Instances).awaitedTTL != "" {
		s.note(recheckActivity, errors.New("the pusher runs version 0.5, which does not wait for a TTL check; upgrade it"))
		local, err = s.conn.services.Local(ctx)
	}
	if errors.Is(err, client.ErrDenied) {
		return serviceHealth{problem: err.Error()}, nil
	} else if err != nil {
		return serviceHealth{}, err
	}
	return healthOf(p.Service, local.Instances), nil
}

// healthOf requires all instances of a service to be passing, except for those in maintenance.
func healthOf(service string, instances []client.ServiceInstance) (h serviceHealth) {
	registered, serving := false, false
	for _, in := range instances {
		if !strings.EqualFold(in.Service.Name, service) {
			continue
		}
		registered = true
		checks := slices.Concat(in.Checks, in.Node.Checks)
		if inMaintenance(checks) {
			continue
		}
		serving = true
		for _, check := range checks {
			if check.Status == "" {
				h.undecided = true
				if check.Type == client.CheckTypeTTL {
					h.awaitedTTL = check.ID
				}
			} else if check.Status != client.CheckPassing {
				return serviceHealth{problem: fmt.Sprintf("the service %s is %s: %s", service, check.Status, cmp.Or(check.Output, check.Name))}
			}
		}
	}
	if !registered {
		h.problem = fmt.Sprintf("the service %s is not registered at this node, or sync lacks read permission on %s/%s", service, client.ServicesKeyspace, client.ServicePrefix(service))
	}
	h.drained = registered && !serving
	return h
}
