//go:build !meshkv_lean && !meshkv_nometrics

package api

import (
	"net/http"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"

	"github.com/meshkv/meshkv/trust"
)

// export registers the metrics in registry, or in a new one if that is nil, and returns the
// registry. Every series is exported from the start, because Prometheus's increase() would miss
// the first event of a series that did not exist before.
func (m *metrics) export(registry *prometheus.Registry) *prometheus.Registry {
	if registry == nil {
		registry = prometheus.NewRegistry()
	}
	registry.MustRegister(m)
	return registry
}

var (
	requestsDesc    = prometheus.NewDesc("meshkv_api_requests_total", "Completed API requests, by transport, operation and result code.", []string{"transport", "op", "code"}, nil)
	secondsDesc     = prometheus.NewDesc("meshkv_api_request_seconds", "Histogram of the time from a request's arrival to its response, excluding watches, holds and queries of the service catalog.", []string{"transport", "op"}, nil)
	watchesDesc     = prometheus.NewDesc("meshkv_api_watches", "Open watches.", []string{"transport"}, nil)
	eventsDesc      = prometheus.NewDesc("meshkv_api_events_total", "Events sent to watches.", []string{"transport"}, nil)
	rejectedDesc    = prometheus.NewDesc("meshkv_api_rejected_total", "Connections, frames and requests that were rejected or closed because of a limit.", []string{"reason"}, nil)
	connectionsDesc = prometheus.NewDesc("meshkv_api_connections", "Open client connections.", nil, nil)
	nativeDesc      = prometheus.NewDesc("meshkv_api_native_connections", "Open client connections that speak the native protocol.", nil, nil)
)

// Describe implements prometheus.Collector.
func (m *metrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{requestsDesc, secondsDesc, watchesDesc, eventsDesc, rejectedDesc, connectionsDesc, nativeDesc} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (m *metrics) Collect(ch chan<- prometheus.Metric) {
	ch <- prometheus.MustNewConstMetric(connectionsDesc, prometheus.GaugeValue, m.connections.Value())
	ch <- prometheus.MustNewConstMetric(nativeDesc, prometheus.GaugeValue, m.native.Value())
	for r, reason := range rejectionNames {
		ch <- prometheus.MustNewConstMetric(rejectedDesc, prometheus.CounterValue, m.reject[r].Value(), reason)
	}
	for t, transport := range transportNames {
		ch <- prometheus.MustNewConstMetric(watchesDesc, prometheus.GaugeValue, m.watches[t].Value(), transport)
		ch <- prometheus.MustNewConstMetric(eventsDesc, prometheus.CounterValue, m.events[t].Value(), transport)
		for op, operation := range operationNames {
			total, upTo, seconds := m.seconds[t][op].read()
			buckets := make(map[float64]uint64, len(upTo))
			for i, bound := range secondsBuckets {
				buckets[bound] = upTo[i]
			}
			ch <- prometheus.MustNewConstHistogram(secondsDesc, total, seconds, buckets, transport, operation)

			byCode := make(map[string]uint64, numErrorClasses) // several classes have the same code
			for class := range numErrorClasses {
				byCode[errorClasses[class].code] += m.requests[t][op][class].Load()
			}
			for code, count := range byCode {
				ch <- prometheus.MustNewConstMetric(requestsDesc, prometheus.CounterValue, float64(count), transport, operation, code)
			}
		}
	}
}

func register(registry *prometheus.Registry, collectors []prometheus.Collector) error {
	for _, c := range collectors {
		if err := registry.Register(c); err != nil {
			return err
		}
	}
	return nil
}

// serveMetrics serves the metrics that the client may see.
func (s *Server) serveMetrics(w http.ResponseWriter, r *http.Request) {
	var metrics prometheus.Gatherer = s.opts.Registry
	if s.guard != nil {
		if err := s.guard.requireAnyPermission(); err != nil {
			s.fail(w, err)
			return
		}
		metrics = s.guard.principal.permissions().gatherer(metrics)
	}
	if s.opts.SparseMetrics {
		metrics = sparse(metrics)
	}
	promhttp.HandlerFor(metrics, promhttp.HandlerOpts{}).ServeHTTP(w, r)
}

// sparse implements Options.SparseMetrics.
func sparse(all prometheus.Gatherer) prometheus.Gatherer {
	return prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := all.Gather()
		for _, f := range families {
			f.Metric = slices.DeleteFunc(f.Metric, func(m *dto.Metric) bool {
				unused := m.Counter != nil && m.Counter.GetValue() == 0 || m.Histogram != nil && m.Histogram.GetSampleCount() == 0
				return unused && slices.ContainsFunc(m.Label, func(l *dto.LabelPair) bool { return l.GetName() != "keyspace" && l.GetName() != "group" })
			})
		}
		return slices.DeleteFunc(families, func(f *dto.MetricFamily) bool { return len(f.Metric) == 0 }), err
	})
}

// isKeyspaceLabel reports whether a metric label may hold a keyspace name. That
// includes the label for a Raft group, because a group is named after its keyspace
// unless several keyspaces share it.
func isKeyspaceLabel(l *dto.LabelPair) bool {
	return l.GetName() == "keyspace" || l.GetName() == "group"
}

// gatherer returns the metrics that the principal may see. A principal with read
// permission on all keyspaces sees all of them, including those of system keyspaces and
// of Raft logs that several keyspaces share.
func (s *permissions) gatherer(all prometheus.Gatherer) prometheus.Gatherer {
	if s.isAdmin() || s.grants.Allow(trust.Read, "*", trust.Whole) {
		return all
	}
	return prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := all.Gather()
		for _, f := range families {
			f.Metric = slices.DeleteFunc(f.Metric, func(m *dto.Metric) bool {
				return slices.ContainsFunc(m.Label, func(l *dto.LabelPair) bool { return isKeyspaceLabel(l) && !s.canSee(l.GetValue()) })
			})
		}
		return slices.DeleteFunc(families, func(f *dto.MetricFamily) bool { return len(f.Metric) == 0 }), err
	})
}
