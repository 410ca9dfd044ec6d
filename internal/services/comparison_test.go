package services

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
)

// An unkillableScript runs until its channel is closed.
type unkillableScript chan struct{}

func (s unkillableScript) Run(context.Context) (int, string, error) {
	<-s
	return 0, "", nil
}

func TestTrialEndsBeforeUnkillableScript(t *testing.T) {
	const timeout = 10 * time.Second
	for name, c := range map[string]struct {
		stopAfter, want time.Duration
		obstacle        string
	}{
		"the script times out": {time.Hour, timeout + killTimeout, "cannot be killed"},
		"the node stops":       {time.Second, time.Second, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), c.stopAfter)
				defer cancel()
				script, start := make(unkillableScript), time.Now()
				compared := &comparison{trials: []trial{{def: client.HealthCheck{Timeout: timeout}, script: script, bridged: client.CheckPassing}}}
				runTrials(ctx, nil, compared)
				if took, got := time.Since(start), strings.Join(compared.obstacles, "; "); took != c.want || !strings.Contains(got, c.obstacle) {
					t.Errorf("the trial took %v and found %q, want %v and %q", took, got, c.want, c.obstacle)
				}

				const exitsAfter = time.Minute
				time.AfterFunc(exitsAfter, func() { close(script) })
				compared.scripts.Wait()
				if waited := time.Since(start) - c.want; waited != exitsAfter {
					t.Errorf("the script counted as running for another %v, want %v", waited, exitsAfter)
				}
			})
		})
	}
}
