package api

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"
)

func TestUnusedSeries(t *testing.T) {
	for _, sparse := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s, addr := start(t, newCluster(t, 1), Options{SparseMetrics: sparse})
			elections := prometheus.NewCounter(prometheus.CounterOpts{Name: "elections_total", ConstLabels: prometheus.Labels{"group": "g"}})
			if err := s.RegisterMetrics(elections); err != nil {
				t.Fatal(err)
			}
			exchange(t, addr, "PUT", "/v1/kv/k/a", "v")
			_, page := exchange(t, addr, "GET", "/metrics", "")
			for series, want := range map[string]bool{
				`meshkv_api_requests_total{code="ok",op="put",transport="http"} 1`:            true,
				`meshkv_api_request_seconds_count{op="put",transport="http"} 1`:               true,
				`meshkv_api_watches{transport="http"} 0`:                                      true,
				`elections_total{group="g"} 0`:                                                true, // an alert needs its first increase
				`meshkv_api_requests_total{code="ok",op="put",transport="native"} 0`:          !sparse,
				`meshkv_api_request_seconds_bucket{op="put",transport="native",le="0.001"} 0`: !sparse,
				`meshkv_api_rejected_total{reason="files"} 0`:                                 !sparse,
			} {
				if got := strings.Contains(page, series+"\n"); got != want {
					t.Errorf("sparse %v: %s is exported: %v, want %v", sparse, series, got, want)
				}
			}
			for _, class := range errorClasses {
				if got := strings.Count(page, `meshkv_api_requests_total{code="`+class.code+`"`); !sparse && got != int(transports)*int(operations) {
					t.Errorf("got %d request counters with the code %s, want one per transport and operation", got, class.code)
				}
			}
		})
	}
}
