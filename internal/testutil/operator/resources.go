package operator

import (
	"fmt"
	"strings"
)

// A Resource is a series of evenly spaced measurements, taken under steady churn.
type Resource struct {
	Name    string
	Samples []float64
	// The resource may grow by Slack plus the fraction Noise of its level.
	Slack, Noise float64
}

// CheckLevel checks that each resource has leveled off: that its mean over the last third
// of the samples is not above that over the middle third. The first third is a warm-up.
func CheckLevel(resources []Resource) *Violation {
	var growing []string
	for _, r := range resources {
		third := len(r.Samples) / 3
		middle, last := mean(r.Samples[third:2*third]), mean(r.Samples[2*third:])
		if last > middle*(1+r.Noise)+r.Slack {
			growing = append(growing, fmt.Sprintf("%s grew from %.0f to %.0f: %.0f", r.Name, middle, last, r.Samples))
		}
	}
	if growing == nil {
		return nil
	}
	return Violationf(Unbounded, "%s", strings.Join(growing, "; "))
}

func mean(values []float64) (sum float64) {
	for _, v := range values {
		sum += v
	}
	return sum / float64(len(values))
}
