// Package measure has the measurements and statistics that the benchmark programs share,
// so that their figures have the same definitions.
package measure

import (
	"fmt"
	"slices"
	"time"
)

// A Sample is one measured value.
type Sample interface{ float64 | time.Duration }

// Median returns the middle sample, or the mean of the two middle ones. It returns 0 if
// there are no samples.
func Median[T Sample](samples []T) T {
	n := len(samples)
	if n == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(samples))
	return (sorted[(n-1)/2] + sorted[n/2]) / 2
}

// Percentile returns the sample that p percent of the samples precede in sorted order, or
// the largest if p is 100. It returns 0 if there are no samples.
func Percentile[T Sample](samples []T, p int) T {
	n := len(samples)
	if n == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(samples))[min(n*p/100, n-1)]
}

// Millis returns d in milliseconds.
func Millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// Summary formats the median, the range and the number of samples, as in
// "12.0 (9.50–14.1; 5)".
func Summary(samples []float64) string {
	if len(samples) == 0 {
		return "—"
	}
	return fmt.Sprintf("%s (%s–%s; %d)", Format(Median(samples)), Format(slices.Min(samples)), Format(slices.Max(samples)), len(samples))
}

// Format formats v with a precision that suits its magnitude.
func Format(v float64) string {
	switch {
	case v == 0:
		return "0"
	case v >= 1000:
		return fmt.Sprintf("%.0f", v)
	case v >= 10:
		return fmt.Sprintf("%.1f", v)
	default:
		return fmt.Sprintf("%.2f", v)
	}
}
