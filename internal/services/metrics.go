package services

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/meshkv/meshkv/client"
)

// statuses lists the values of the label "status". It is never modified.
var statuses = [...]client.CheckStatus{client.CheckPassing, client.CheckWarning, client.CheckCritical}

type metrics struct {
	probes                     *prometheus.CounterVec
	writes, wakeups, malformed prometheus.Counter
	waiting                    prometheus.Gauge

	registered, unpublished, checks *prometheus.Desc
}

func newMetrics() *metrics {
	counter := func(name, help string) prometheus.Counter {
		return prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	m := &metrics{
		probes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "meshkv_services_probes_total", Help: "HTTP and TCP health checks that this node has run, by result.",
		}, []string{"status"}),
		writes:    counter("meshkv_services_writes_total", "Registrations, deregistrations and status changes that this node has replicated."),
		wakeups:   counter("meshkv_services_wakeups_total", "Blocking queries of the service catalog that a change has woken."),
		malformed: counter("meshkv_services_malformed_total", "Replicated service records that this node could not decode."),
		waiting: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "meshkv_services_blocking_queries", Help: "Queries that are waiting for a change in the service catalog.",
		}),
		registered:  prometheus.NewDesc("meshkv_services_registered", "Service instances that are registered at this node.", nil, nil),
		unpublished: prometheus.NewDesc("meshkv_services_unpublished", "Changes to this node's services that it has not been able to replicate yet.", nil, nil),
		checks:      prometheus.NewDesc("meshkv_services_checks", "Health checks of this node, by status.", []string{"status"}, nil),
	}
	for _, s := range statuses {
		m.probes.WithLabelValues(string(s))
	}
	return m
}

// Describe implements prometheus.Collector.
func (c *Catalog) Describe(out chan<- *prometheus.Desc) { prometheus.DescribeByCollect(c, out) }

// Collect implements prometheus.Collector.
func (c *Catalog) Collect(out chan<- prometheus.Metric) {
	m := c.metrics
	for _, collector := range []prometheus.Collector{m.probes, m.writes, m.wakeups, m.malformed, m.waiting} {
		collector.Collect(out)
	}
	instances, stale, checks := c.registry.counts()
	out <- prometheus.MustNewConstMetric(m.registered, prometheus.GaugeValue, float64(instances))
	out <- prometheus.MustNewConstMetric(m.unpublished, prometheus.GaugeValue, float64(stale))
	for _, s := range statuses {
		out <- prometheus.MustNewConstMetric(m.checks, prometheus.GaugeValue, float64(checks[s]), string(s))
	}
}
