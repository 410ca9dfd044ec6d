package client

import (
	"errors"
	"testing"
	"time"
)

func TestParseMoment(t *testing.T) {
	now := time.Date(2026, 1, 2, 16, 0, 0, 0, time.FixedZone("", 3600))
	for want, texts := range map[string][]string{
		"2026-01-02T14:50:00Z":     {"10m", "10min", "-10m", "10 minutes ago", "600s", "9m 60s", "15:50", "14:50Z", "14:50 UTC"},
		"2026-01-01T15:00:00Z":     {"1d", "1 day", "0.5d12h", "24h"},
		"2026-01-01T15:01:00Z":     {"16:01"},
		"2026-01-01T23:00:00Z":     {"2026-01-02", "0:00"},
		"2026-01-02T13:05:00.123Z": {"2026-01-02T13:05:00.123Z", "1767359100.123", "14:05:00.123"},
		"2026-01-02T13:05:00Z": {
			"14:05", "2026-01-02T13:05Z", "2026-01-02 13:05:00Z", "2026-01-02 14:05", "2026-01-02T13:05:00+0000", "1767359100",
			"2026-01-02T13:05:00 00:00", "2026-01-02T15:05:00 02:00", "2026-01-02T08:05:00-05:00", "2026-01-02 13:05:00 +0000 UTC", "2026-01-02 15:05+02",
		},
	} {
		for _, text := range texts {
			m, err := parseMoment(text+"@n1", now)
			if m.At.IsZero() {
				m.At = now.Add(-m.Ago)
			}
			if got := m.At.UTC().Format(time.RFC3339Nano); err != nil || got != want || m.Node != "n1" {
				t.Errorf("%q: got %s at %q, %v; want %s", text, got, m.Node, err, want)
			}
		}
	}
	for _, text := range []string{"", "10", "--10m", "10 months", "25:00", "2026-13-01 10:00", "1970-01-01T00:00:00Z", "999999999d", "14:05+99", "1767359100123", "yesterday"} {
		if m, err := parseMoment(text, now); !errors.Is(err, ErrBadRequest) {
			t.Errorf("%q: got %+v, %v; want an error", text, m, err)
		}
	}
}
