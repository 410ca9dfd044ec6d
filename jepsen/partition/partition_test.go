//go:build linux && integration

package main

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/jepsen/check"
)

// mustPass runs a scenario on five real nodes, and fails the test unless the verdict is PASS.
func mustPass(t *testing.T, o options) coverage {
	t.Helper()
	o.nodes, o.clients, o.pace, o.binary = 5, 3, 50*time.Millisecond, sharedBinary.Path(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var progress, report strings.Builder
	v, c, err := run(ctx, o, &progress)
	t.Log(progress.String())
	if errors.Is(err, netlab.ErrUnsupported) {
		t.Skipf("SKIPPED, NOTHING WAS TESTED: %v", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	v.Print(&report)
	t.Log(report.String())
	if v.Answer() != check.Pass {
		t.Errorf("verdict is %s, want PASS", v.Answer())
	}
	return c
}

// TestPartition runs a short partition with real processes. The command runs longer ones.
func TestPartition(t *testing.T) {
	c := mustPass(t, options{scenario: partition, strong: true, duration: 8 * time.Second, slack: tier.Size(4, 1), seed: testSeed(t)})
	if c.removed == 0 || c.bothPut == 0 || c.putDeleted == 0 || c.bothDeleted == 0 {
		t.Errorf("the run did not exercise every kind of conflict: %+v", c)
	}
}

// TestTroubles runs real processes under one partial network fault, chosen by the seed. The
// campaign runs all of them, for 20 s each and with the documented time limits, which
// requires an otherwise idle machine.
func TestTroubles(t *testing.T) {
	all, seed := troubles(), testSeed(t)
	length, slack := 20*time.Second, 1
	if !tier.Long() {
		length, slack = 6*time.Second, 4
		i := seed % uint64(len(all))
		all = all[i : i+1]
	}
	for _, s := range all {
		t.Run(s.fault, func(t *testing.T) { mustPass(t, options{scenario: s, duration: length, slack: slack, seed: seed}) })
	}
}
