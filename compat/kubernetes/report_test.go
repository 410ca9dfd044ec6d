package main

import (
	"math"
	"testing"
)

func TestQuantile(t *testing.T) {
	h := &histogram{buckets: map[float64]float64{0.1: 50, 0.2: 90, math.Inf(1): 100}, count: 100}
	for q, want := range map[float64]float64{0.25: 0.05, 0.5: 0.1, 0.7: 0.15, 0.99: 0.2} {
		if got := h.quantile(q); math.Abs(got-want) > 1e-9 {
			t.Errorf("quantile %v is %v, want %v", q, got, want)
		}
	}
	if got := label(`operation="get",type="pods",le="0.5"`, "le"); got != "0.5" {
		t.Errorf("label %q", got)
	}
}
