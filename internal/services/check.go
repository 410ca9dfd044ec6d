package services

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/meshkv/meshkv/client"
)

// checkState is the status of a check, and the history that decides its next status.
type checkState struct {
	status          client.CheckStatus
	output          string // of the latest result
	publishedOutput string // of the result that changed the status
	// The number of latest results in a row that were critical, or were not.
	failures, successes int
	placeholder         bool // the output only says that there is no result yet
}

// observe records one result of the check def, and reports whether the published state changed.
func (s *checkState) observe(def *client.HealthCheck, status client.CheckStatus, output string) (changed bool) {
	first := s.failures == 0 && s.successes == 0
	s.output = truncate(output, maxOutput)
	var confirmed bool
	if status == client.CheckCritical {
		s.failures, s.successes = s.failures+1, 0
		confirmed = s.failures >= def.FailuresBeforeCritical || def.TTL > 0
		if !confirmed && s.status == client.CheckPassing && s.failures == def.FailuresBeforeWarning {
			status, confirmed = client.CheckWarning, true
		}
	} else {
		s.failures, s.successes = 0, s.successes+1
		recovering := s.status == client.CheckCritical || s.status == client.CheckWarning && def.FailuresBeforeWarning > 0
		confirmed = s.successes >= def.SuccessBeforePassing || def.TTL > 0 || !recovering
	}
	// A check starts critical. If its first result is critical too, publish the reason.
	explains := first && status == s.status && (s.publishedOutput == "" || s.placeholder) && output != ""
	if changed = status != s.status && confirmed || explains; changed {
		s.status, s.publishedOutput = status, truncate(output, maxPublishedOutput)
	}
	return changed
}

// A check is a running health check. registry.mu protects its mutable fields.
type check struct {
	checkState
	def       client.HealthCheck
	script    Script // nil unless def is a script check
	serviceID string

	latest latestResult
	demand chan struct{} // requests an extra probe; nil for a TTL check

	stopProbing context.CancelFunc // nil for a TTL check
	expiry      deadline           // when the TTL runs out
	removal     deadline           // when the service is deregistered for being critical
}

// A deadline is a timer whose function can tell whether it still applies. That is needed
// because the function may already be waiting for a lock when the timer is reset.
type deadline struct {
	at    time.Time // zero if the timer is stopped
	timer *time.Timer
}

func (d *deadline) set(after time.Duration, f func()) {
	d.stop()
	d.at, d.timer = time.Now().Add(after), time.AfterFunc(after, f)
}

func (d *deadline) stop() {
	if d.timer != nil {
		d.timer.Stop()
	}
	*d = deadline{}
}

func (d *deadline) passed() bool { return !d.at.IsZero() && !time.Now().Before(d.at) }

// startCheck starts the timers or the goroutine of c. The caller holds r.mu.
func (r *registry) startCheck(c *check) {
	r.checks[c.def.ID] = c
	r.scheduleRemoval(c)
	if c.def.TTL > 0 {
		r.restartTTL(c)
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	c.stopProbing, c.demand = cancel, make(chan struct{}, 1)
	r.probes++
	r.probing.Go(func() { r.runProbes(ctx, c) })
}

// stopCheck undoes startCheck. The caller holds r.mu.
func (r *registry) stopCheck(c *check) {
	delete(r.checks, c.def.ID)
	c.expiry.stop()
	c.removal.stop()
	if c.stopProbing != nil {
		c.stopProbing()
		r.probes--
	}
}

// runProbes probes at once, so that a new instance gets traffic soon, and then at every
// interval. The second probe comes early by a random amount, so that the checks of a node
// that has restarted do not stay in step. In between, it runs the extra probes of recheck.
func (r *registry) runProbes(ctx context.Context, c *check) {
	r.runProbe(ctx, c, false)
	due := time.NewTimer(c.def.Interval - rand.N(c.def.Interval/2))
	defer due.Stop()
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-c.demand:
			r.runProbe(ctx, c, true)
		case <-due.C:
			r.runProbe(ctx, c, false)
			due.Reset(c.def.Interval)
		}
	}
}

// runProbe probes once. An extra probe can only improve the published status, because a failure
// during a restart of the service would otherwise last for a whole interval.
func (r *registry) runProbe(ctx context.Context, c *check, extra bool) {
	began := time.Now()
	report := func(status client.CheckStatus, output string) {
		r.mu.Lock()
		defer r.mu.Unlock()
		if ctx.Err() != nil {
			return
		}
		r.metrics.probes[status].Inc()
		c.latest.record(began, status, output)
		if !extra || status == client.CheckPassing && c.status != status {
			r.observe(c, status, output)
		} else if status == client.CheckCritical {
			c.successes = 0
		}
		select {
		case <-c.demand: // it arrived during this probe
		default:
		}
	}
	if c.script == nil {
		report(probe(ctx, r.dial, &c.def))
	} else {
		runScript(ctx, c.script, c.def.Timeout, report)
	}
}

// restartTTL gives a TTL check its full TTL again. The caller holds r.mu.
func (r *registry) restartTTL(c *check) {
	c.expiry.set(c.def.TTL, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if c.expiry.passed() {
			r.observe(c, client.CheckCritical, fmt.Sprintf("TTL expired: no update within %s", c.def.TTL))
		}
	})
}

// observe records a result of c, and publishes a change of status. The caller holds r.mu.
func (r *registry) observe(c *check, status client.CheckStatus, output string) {
	before := c.status
	if status == client.CheckCritical && c.removal.passed() { // a probe that passed has postponed the removal
		c.removal.set(0, func() { r.removeCritical(c) })
	}
	if !c.checkState.observe(&c.def, status, output) {
		return
	}
	r.publishEntry(r.entries[c.serviceID]) // first, so that the change does not wait for the log
	if c.status != before {
		r.log.Info("health check changed status", "check", c.def.ID, "status", c.status)
		r.scheduleRemoval(c)
	}
}

// scheduleRemoval starts or stops the countdown of DeregisterCriticalAfter according to the
// status of c. The caller holds r.mu.
func (r *registry) scheduleRemoval(c *check) {
	if c.status != client.CheckCritical || c.def.DeregisterCriticalAfter == 0 {
		c.removal.stop()
		return
	}
	c.removal.set(c.def.DeregisterCriticalAfter, func() { r.removeCritical(c) })
}

// removalRetry is the delay before another attempt to deregister a critical service.
const removalRetry = 10 * time.Second

// removeCritical deregisters the service of c, unless c was stopped meanwhile, or its latest
// probe has passed.
func (r *registry) removeCritical(c *check) {
	due := false
	err := r.change(func() (string, *definition, error) {
		if due = c.removal.passed() && c.successes == 0; !due {
			return "", nil, client.ErrConflict
		}
		return c.serviceID, nil, nil
	})
	switch {
	case !due:
	case err == nil:
		r.log.Info("service deregistered because its check stayed critical", "service", c.serviceID, "check", c.def.ID)
	default:
		r.log.Warn("failed to deregister a critical service; retrying", "service", c.serviceID, "err", err)
		r.mu.Lock()
		defer r.mu.Unlock()
		if c.removal.passed() {
			c.removal.set(removalRetry, func() { r.removeCritical(c) })
		}
	}
}
