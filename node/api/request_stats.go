package api

import (
	"time"
)

// RequestStats returns the number and total duration of the completed data requests (keys,
// locks and so on). It excludes watches, and status and administrative requests.
func (m *Meter) RequestStats() (requests uint64, took time.Duration) {
	var seconds float64
	for t := range transports {
		for op := range operations {
			switch op {
			case opWatch, opMembers, opStatus, opKeyspaces, opLeave, opForceLeave, opAdmin, opOther:
				continue
			}
			n, _, sum := m.metrics.seconds[t][op].read()
			requests, seconds = requests+n, seconds+sum
		}
	}
	return requests, time.Duration(seconds * float64(time.Second))
}
