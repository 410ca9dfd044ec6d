package redis

import (
	"maps"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/meshkv/meshkv/node/api"
)

// metrics holds the server's Prometheus metrics. Each command has its own counters,
// which are exported once it has been used.
type metrics struct {
	connections   prometheus.Gauge
	notifications prometheus.Counter
	missed        prometheus.Counter

	commands        map[string]*command
	calls, failures *prometheus.Desc
}

func newMetrics(commands map[string]*command) *metrics {
	return &metrics{
		connections: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "meshkv_api_redis_connections", Help: "Open connections of Redis clients.",
		}),
		notifications: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "meshkv_api_redis_notifications_total", Help: "Notifications of changed keys that were sent to Redis clients.",
		}),
		missed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "meshkv_api_redis_notifications_missed_total", Help: "Times that a Redis client was disconnected because it read notifications too slowly.",
		}),
		commands: commands,
		calls:    prometheus.NewDesc("meshkv_api_redis_commands_total", "Commands received from Redis clients.", []string{"command"}, nil),
		failures: prometheus.NewDesc("meshkv_api_redis_errors_total", "Commands of Redis clients that were answered with an error.", []string{"command"}, nil),
	}
}

func (m *metrics) register(node *api.Server) error {
	return node.RegisterMetrics(m.connections, m.notifications, m.missed, m)
}

// Describe implements prometheus.Collector.
func (m *metrics) Describe(out chan<- *prometheus.Desc) {
	out <- m.calls
	out <- m.failures
}

// Collect implements prometheus.Collector.
func (m *metrics) Collect(out chan<- prometheus.Metric) {
	for _, name := range slices.Sorted(maps.Keys(m.commands)) {
		cmd := m.commands[name]
		if n := cmd.calls.Load(); n > 0 {
			out <- prometheus.MustNewConstMetric(m.calls, prometheus.CounterValue, float64(n), name)
			out <- prometheus.MustNewConstMetric(m.failures, prometheus.CounterValue, float64(cmd.failures.Load()), name)
		}
	}
}
