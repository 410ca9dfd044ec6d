package measure

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

func TestStatistics(t *testing.T) {
	for _, c := range []struct {
		samples          []float64
		median, p50, p99 float64
		summary          string
	}{
		{nil, 0, 0, 0, "—"},
		{[]float64{7}, 7, 7, 7, "7.00 (7.00–7.00; 1)"},
		{[]float64{2000, 0, 30}, 30, 30, 2000, "30.0 (0–2000; 3)"},
		{[]float64{4, 1, 3, 2}, 2.5, 3, 4, "2.50 (1.00–4.00; 4)"},
	} {
		samples := slices.Clone(c.samples)
		got := []float64{Median(samples), Percentile(samples, 50), Percentile(samples, 99), Percentile(samples, 100)}
		if want := []float64{c.median, c.p50, c.p99, c.p99}; !slices.Equal(got, want) {
			t.Errorf("median, p50, p99 and p100 of %v: got %v, want %v", c.samples, got, want)
		}
		if got := Summary(samples); got != c.summary {
			t.Errorf("summary of %v: got %q, want %q", c.samples, got, c.summary)
		}
		if !slices.Equal(samples, c.samples) {
			t.Errorf("%v was reordered to %v", c.samples, samples)
		}
	}
}

func TestProcess(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("requires Linux")
	}
	if used, err := OwnCPU(); used <= 0 || err != nil {
		t.Errorf("own CPU time: got %v, %v", used, err)
	}
	d := &agents.Daemon{Binary: "sh", Args: []string{"-c", "while :; do :; done"}}
	if err := d.Start(); err != nil {
		t.Fatal(err)
	}
	defer d.Kill()
	err := d.Await(t.Context(), agents.Timeout, "a busy loop to use CPU time and memory", func(context.Context) error {
		used, cpuErr := CPU(d)
		mib, memoryErr := ResidentMiB(d)
		if used < 10*time.Millisecond || mib <= 0 || mib > 100 {
			return fmt.Errorf("got %v (%v) and %v MiB (%v)", used, cpuErr, mib, memoryErr)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
	d.Kill()
	if used, err := CPU(d); err == nil {
		t.Errorf("CPU time of an exited process: got %v, want an error", used)
	}
	if mib, err := ResidentMiB(d); err == nil {
		t.Errorf("resident memory of an exited process: got %v MiB, want an error", mib)
	}
}
