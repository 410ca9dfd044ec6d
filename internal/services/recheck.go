package services

import (
	"cmp"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// recheckPause is the least time between a result and an extra probe.
const recheckPause = time.Second

// latestResult is the latest probe or update of a check, before any threshold applies.
type latestResult struct {
	began, ended time.Time
	status       client.CheckStatus
	output       string
	failingSince time.Time // the start of the current series of critical results, or zero
}

func (l *latestResult) record(began time.Time, status client.CheckStatus, output string) {
	var failingSince time.Time
	if status == client.CheckCritical {
		failingSince = cmp.Or(l.failingSince, began)
	}
	*l = latestResult{began, time.Now(), status, truncate(output, maxOutput), failingSince}
}

// statusSince returns what the results since a time say about c, or an empty status if they are inconclusive.
func (c *check) statusSince(since time.Time) (client.CheckStatus, string) {
	tolerance := time.Duration(c.def.FailuresBeforeCritical-1) * c.def.Interval
	switch l := c.latest; {
	case c.expiry.passed():
		return c.status, c.output
	case l.began.Before(since):
		return "", ""
	case l.status == client.CheckPassing: // SuccessBeforePassing may still keep the instance out of DNS
		return c.status, c.output
	case l.status == client.CheckCritical && l.began.Sub(l.failingSince) < tolerance && c.status == client.CheckPassing:
		return "", l.output
	default:
		return l.status, l.output
	}
}

// recheck implements [client.ServiceCatalog.Recheck].
func (r *registry) recheck(self Member, service string, maxAge time.Duration) []client.ServiceInstance {
	now := time.Now()
	_, instances := r.local(self, nil)
	instances = slices.DeleteFunc(instances, func(in client.ServiceInstance) bool {
		return client.ServicePrefix(service) != client.ServicePrefix(in.Service.Name)
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range instances {
		in := &instances[i]
		for j := range in.Checks {
			result := &in.Checks[j]
			if e := r.entries[in.Service.ID]; e != nil && e.bridged != nil && maxAge < bridgedResultAge {
				result.Status = ""
			}
			c := r.checks[result.ID]
			if c == nil || c.serviceID != in.Service.ID { // maintenance, bridged, or just deregistered
				continue
			}
			result.Status, result.Output = c.statusSince(now.Add(-maxAge))
			if now.Sub(c.latest.ended) >= recheckPause {
				wait.Notify(c.demand)
			}
		}
		in.Status = worst(in.Node.Status, in.Checks)
	}
	return instances
}
