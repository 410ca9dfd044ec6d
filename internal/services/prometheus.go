//go:build !meshkv_lean && !meshkv_nometrics

package services

import "github.com/prometheus/client_golang/prometheus"

var (
	probesDesc      = prometheus.NewDesc("meshkv_services_probes_total", "HTTP, TCP, gRPC and script checks that this node has run, by result.", []string{"status"}, nil)
	writesDesc      = prometheus.NewDesc("meshkv_services_writes_total", "Registrations, deregistrations and status changes that this node has replicated.", nil, nil)
	wakeupsDesc     = prometheus.NewDesc("meshkv_services_wakeups_total", "Blocking queries of the service catalog that a change has woken.", nil, nil)
	malformedDesc   = prometheus.NewDesc("meshkv_services_malformed_total", "Replicated service records that this node could not decode.", nil, nil)
	waitingDesc     = prometheus.NewDesc("meshkv_services_blocking_queries", "Queries that are waiting for a change in the service catalog.", nil, nil)
	registeredDesc  = prometheus.NewDesc("meshkv_services_registered", "Service instances that are registered at this node.", nil, nil)
	unpublishedDesc = prometheus.NewDesc("meshkv_services_unpublished", "Changes to this node's services that it has not been able to replicate yet.", nil, nil)
	checksDesc      = prometheus.NewDesc("meshkv_services_checks", "Health checks of this node, by status.", []string{"status"}, nil)
)

// Describe implements prometheus.Collector.
func (c *Catalog) Describe(out chan<- *prometheus.Desc) { prometheus.DescribeByCollect(c, out) }

// Collect implements prometheus.Collector.
func (c *Catalog) Collect(out chan<- prometheus.Metric) {
	const gauge, counter = prometheus.GaugeValue, prometheus.CounterValue
	m := c.metrics
	instances, stale, checks := c.registry.counts()
	out <- prometheus.MustNewConstMetric(writesDesc, counter, m.writes.Value())
	out <- prometheus.MustNewConstMetric(wakeupsDesc, counter, m.wakeups.Value())
	out <- prometheus.MustNewConstMetric(malformedDesc, counter, m.malformed.Value())
	out <- prometheus.MustNewConstMetric(waitingDesc, gauge, m.waiting.Value())
	out <- prometheus.MustNewConstMetric(registeredDesc, gauge, float64(instances))
	out <- prometheus.MustNewConstMetric(unpublishedDesc, gauge, float64(stale))
	for status, probes := range m.probes {
		out <- prometheus.MustNewConstMetric(probesDesc, counter, probes.Value(), string(status))
		out <- prometheus.MustNewConstMetric(checksDesc, gauge, float64(checks[status]), string(status))
	}
}
