package reconcile

import (
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/cputime"
)

func reportCPU(b *testing.B, since time.Duration) {
	b.ReportMetric(float64(cputime.Used()-since)/float64(b.N), "cpu-ns/op")
}
