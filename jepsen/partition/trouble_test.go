//go:build linux && integration

package main

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/examples/overlay/netlab"
	"github.com/meshkv/meshkv/internal/tier"
)

// TestTroubles runs real processes under one network trouble, chosen by the seed. The campaign runs all of them, for 20 s each and
// with the documented time limits, which requires an otherwise idle machine.
func TestTroubles(t *testing.T) {
	all, seed := troubles(), testSeed(t)
	length, slack := 20*time.Second, 1
	if !tier.Long() {
		length, slack = 6*time.Second, 4
		i := seed % uint64(len(all))
		all = all[i : i+1]
	}
	binary, err := program()
	if err != nil {
		t.Fatal(err)
	}
	for _, trouble := range all {
		t.Run(trouble.Name, func(t *testing.T) {
			var progress strings.Builder
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			v, err := prepareAndRun(ctx, options{nodes: 5, clients: 3, pace: 50 * time.Millisecond, duration: length, seed: seed, trouble: &trouble, slack: slack, binary: binary}, &progress)
			t.Log(progress.String())
			if errors.Is(err, netlab.ErrUnsupported) {
				t.Skipf("SKIPPED, NOTHING WAS TESTED: %v", err)
			}
			if err != nil {
				t.Fatal(err)
			}
			var report strings.Builder
			v.print(&report)
			t.Log(report.String())
			for _, p := range v.problems() {
				t.Error(p)
			}
		})
	}
}
