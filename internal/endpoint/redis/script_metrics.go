package redis

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/meshkv/meshkv/internal/endpoint/redis/script"
)

// scriptMetrics exports the counts of a script runner.
func scriptMetrics(r *script.Runner) []prometheus.Collector {
	return []prometheus.Collector{
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "meshkv_api_redis_script_conflicts_total", Help: "Times that a batch of Lua scripts ran again, because another client changed its keys.",
		}, func() float64 { return float64(r.Conflicts()) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "meshkv_api_redis_scripts_stopped_total", Help: "Lua scripts that were stopped at their limit on time or memory.",
		}, func() float64 { return float64(r.Stopped()) }),
	}
}
