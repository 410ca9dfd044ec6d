package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
)

// A histogram holds the API server's latency metrics for one kind of etcd request.
type histogram struct {
	buckets map[float64]float64 // cumulative counts by upper bound in seconds
	sum     float64
	count   float64
}

// quantile estimates the q-quantile by linear interpolation within its bucket.
func (h *histogram) quantile(q float64) float64 {
	below, from := 0.0, 0.0
	for _, to := range slices.Sorted(maps.Keys(h.buckets)) {
		n := h.buckets[to]
		if n >= q*h.count {
			if math.IsInf(to, 1) || n == below {
				return from
			}
			return from + (to-from)*(q*h.count-below)/(n-below)
		}
		below, from = n, to
	}
	return from
}

// report prints the latencies of the API server's requests to the store.
func (c *cluster) report(ctx context.Context, out io.Writer) error {
	resp, err := c.api.open(ctx, "GET", "/metrics", nil)
	if err != nil {
		return err
	}
	defer resp.Close()
	all := make(map[string]*histogram)
	lines := bufio.NewScanner(resp)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		name, rest, _ := strings.Cut(lines.Text(), "{")
		labels, value, _ := strings.Cut(rest, "} ")
		kind, ours := strings.CutPrefix(name, "etcd_request_duration_seconds_")
		n, err := strconv.ParseFloat(value, 64)
		if !ours || err != nil {
			continue
		}
		for _, operation := range []string{label(labels, "operation"), "all"} {
			h := all[operation]
			if h == nil {
				h = &histogram{buckets: make(map[float64]float64)}
				all[operation] = h
			}
			switch kind {
			case "bucket":
				if to, err := strconv.ParseFloat(label(labels, "le"), 64); err == nil {
					h.buckets[to] += n
				}
			case "sum":
				h.sum += n
			case "count":
				h.count += n
			}
		}
	}
	if all["all"] == nil {
		return fmt.Errorf("the API server exports no metrics about its etcd requests")
	}
	fmt.Fprintf(out, "%-20s %8s %9s %9s %9s\n", "calls to the store", "number", "mean ms", "p50 ms", "p99 ms")
	for _, operation := range slices.Sorted(maps.Keys(all)) {
		h := all[operation]
		fmt.Fprintf(out, "%-20s %8.0f %9.2f %9.2f %9.2f\n", operation, h.count, 1000*h.sum/max(h.count, 1), 1000*h.quantile(0.5), 1000*h.quantile(0.99))
	}
	return lines.Err()
}

func label(labels, name string) string {
	_, rest, _ := strings.Cut(","+labels, ","+name+`="`)
	value, _, _ := strings.Cut(rest, `"`)
	return value
}
