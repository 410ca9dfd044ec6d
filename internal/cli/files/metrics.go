package files

import (
	"fmt"
	"net/http"
	"sync/atomic"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// Metrics serves the state of one [Sync] in Prometheus's text format. The zero value is ready to use.
type Metrics struct{ latest atomic.Pointer[sample] }

type sample struct {
	source                      Address
	report                      plan.Report
	liveTimeMs                  int64
	applied, rejected, problems int
}

// ServeHTTP implements [http.Handler].
func (m *Metrics) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	s := m.latest.Load()
	if s == nil {
		http.Error(w, "sync is starting", http.StatusServiceUnavailable)
		return
	}
	failed := 0
	if s.report.Failed {
		failed = 1
	}
	w.Header().Set("Content-Type", "text/plain; version=0.0.4")
	write := func(name, kind, help string, value any) {
		fmt.Fprintf(w, "# HELP %[1]s %[2]s\n# TYPE %[1]s %[3]s\n%[1]s{source=%[4]q} %[5]v\n", "meshkv_files_"+name, help, kind, s.source, value)
	}
	write("push_timestamp_seconds", "gauge", "When the live push was made, or 0 if there is none.", float64(s.liveTimeMs)/1000)
	write("push_failed", "gauge", "1 if the newest push that the host has tried has failed.", failed)
	write("modified", "gauge", "Files on the disk that differ from the live push.", s.report.Modified)
	write("problems", "gauge", "Activities that keep failing, such as reporting to the node.", s.problems)
	write("applied_total", "counter", "Pushes that went live, including reverts.", s.applied)
	write("rejected_total", "counter", "Pushes that failed on this host.", s.rejected)
}
