package consul

import (
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/meshkv/meshkv/node/api"
)

// metrics counts requests by route, which is a fixed set of labels.
type metrics struct {
	requests, errors *prometheus.CounterVec
	blocking         prometheus.Gauge
}

func newMetrics() *metrics {
	return &metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "meshkv_api_consul_requests_total", Help: "Completed requests from Consul clients.",
		}, []string{"route"}),
		errors: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "meshkv_api_consul_errors_total", Help: "Requests from Consul clients that ended with an error. A missing key or a failed condition is not an error.",
		}, []string{"route"}),
		blocking: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "meshkv_api_consul_blocking_queries", Help: "Blocking queries from Consul clients that are in progress.",
		}),
	}
}

// record counts a completed request.
func (m *metrics) record(route string, failed bool) {
	m.requests.WithLabelValues(route).Inc()
	if failed {
		m.errors.WithLabelValues(route).Inc()
	}
}

// traceOf describes a completed request for the node's tracing.
func traceOf(r *http.Request, route *route, start time.Time, status int, disconnected bool) api.Request {
	trace := api.Request{
		Transport: "consul", Operation: route.label(), Parent: r.Header.Get("Traceparent"),
		Start: start, Took: time.Since(start), Code: "ok",
	}
	if status != http.StatusOK {
		trace.Code = strconv.Itoa(status)
		trace.Failed = !disconnected && (status == http.StatusInternalServerError || status == http.StatusTooManyRequests)
	}
	return trace
}
