package agent

import (
	"testing"
	"time"

	"github.com/spf13/pflag"
)

func TestFlagsOfIdenticalReplicas(t *testing.T) {
	for durability, leaves := range map[string]bool{"memory": true, "async": false} {
		var s Settings
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		s.AddFlags(flags)
		if err := flags.Parse([]string{"--bootstrap-expect=3", "--failure-timeout=30s", "--admin-socket=/run/s", "--durability=" + durability}); err != nil {
			t.Fatal(err)
		}
		cfg := s.nodeConfig(OSSystem{}, nil)
		if cfg.BootstrapExpect != 3 || cfg.FailureTimeout != 30*time.Second || cfg.AdminSocket != "/run/s" {
			t.Errorf("%s: got %+v", durability, cfg)
		}
		if cfg.LeaveOnStop != leaves {
			t.Errorf("%s: LeaveOnStop is %v, want %v", durability, cfg.LeaveOnStop, leaves)
		}
	}
}

func TestSettingsForOlderClients(t *testing.T) {
	var s Settings
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	s.AddFlags(flags)
	if err := flags.Parse([]string{"--quiet-holds", "--redis-lenient-scripts"}); err != nil {
		t.Fatal(err)
	}
	if quiet, lenient := s.nodeConfig(OSSystem{}, nil).QuietHolds, s.redisOptions().LenientScripts; !quiet || !lenient {
		t.Errorf("QuietHolds is %v, and LenientScripts is %v", quiet, lenient)
	}
}
