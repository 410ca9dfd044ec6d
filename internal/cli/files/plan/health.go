package plan

import "time"

// HealthGrace is how long a service may need to become healthy, if it is not healthy right
// after the reload. A push can therefore be the fix for an outage.
const HealthGrace = 30 * time.Second

// stopTime is how long the old process of a restarting service may stay healthy.
const stopTime = 5 * time.Second

// A Probation follows the health of a service on one host, while a staged push is live there.
// The zero value is a probation without observations.
type Probation struct {
	started      time.Time
	wasHealthy   bool
	healthySince time.Time // start of the current series of healthy observations, or zero
}

// Observe records the health of the service. The push has passed once the service has been
// healthy for the given period. It has failed if the service stops being healthy after stopTime, or does
// not become healthy within HealthGrace.
func (p *Probation) Observe(healthy bool, period time.Duration, now time.Time) (passed, failed bool) {
	if p.started.IsZero() {
		p.started = now
	}
	if !healthy && now.Sub(p.started) < min(stopTime, period) {
		*p = Probation{started: p.started}
	}
	if !healthy {
		return false, p.wasHealthy || now.Sub(p.started) >= HealthGrace
	}
	if p.wasHealthy = true; p.healthySince.IsZero() {
		p.healthySince = now
	}
	return now.Sub(p.healthySince) >= period, false
}

// Interrupt records that the health is unknown, which restarts the period.
func (p *Probation) Interrupt() { p.healthySince = time.Time{} }
