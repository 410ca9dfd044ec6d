package services

import (
	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/count"
)

// statuses lists the values of the label "status". It is never modified.
var statuses = [...]client.CheckStatus{client.CheckPassing, client.CheckWarning, client.CheckCritical}

// metrics are the catalog's counters. prometheus.go exports them.
type metrics struct {
	probes                              map[client.CheckStatus]*count.Counter // by result; never modified
	writes, wakeups, malformed, waiting count.Counter
}

func newMetrics() *metrics {
	m := &metrics{probes: make(map[client.CheckStatus]*count.Counter)}
	for _, s := range statuses {
		m.probes[s] = new(count.Counter)
	}
	return m
}
