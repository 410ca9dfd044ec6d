package api

import (
	"time"

	dto "github.com/prometheus/client_model/go"
)

// RequestStats returns the number and total duration of the completed data requests (keys,
// locks and so on). It excludes watches, and status and administrative requests.
func (s *Server) RequestStats() (requests uint64, took time.Duration) {
	var seconds float64
	for t := range transports {
		for op := range operations {
			switch op {
			case opWatch, opMembers, opStatus, opKeyspaces, opLeave, opForceLeave, opAdmin, opOther:
				continue
			}
			var sample dto.Metric
			if h := s.metrics.seconds[t][op].Load(); h == nil || (*h).Write(&sample) != nil {
				continue
			}
			requests += sample.GetHistogram().GetSampleCount()
			seconds += sample.GetHistogram().GetSampleSum()
		}
	}
	return requests, time.Duration(seconds * float64(time.Second))
}
