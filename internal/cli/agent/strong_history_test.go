package agent

import (
	"testing"
	"time"
)

func TestStrongHistorySetting(t *testing.T) {
	for text, want := range map[string]time.Duration{"": 0, "24h": 24 * time.Hour, "forever": -1} {
		s := Settings{StrongHistory: text}
		if got := s.nodeConfig(OSSystem{}, nil).StrongHistory; got != want {
			t.Errorf("%q: got %v, want %v", text, got, want)
		}
	}
	for _, text := range []string{"0", "-1h", "10s", "7d"} {
		s := Settings{Durability: "memory", Datacenter: defaultDatacenter, StrongHistory: text}
		if errs := s.validate(""); len(errs) != 1 {
			t.Errorf("%q: got %v, want one error", text, errs)
		}
	}
}
