package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
)

// statusWith returns the status of the server s0 in a group whose replicas have the given states.
// The suffix "?" marks a learner.
func statusWith(states string) client.Status {
	var g client.GroupHealth
	for i, word := range strings.Fields(states) {
		state, learner := strings.CutSuffix(word, "?")
		g.Replicas = append(g.Replicas, client.ReplicaHealth{Server: fmt.Sprint("s", i), Voter: !learner, State: state})
	}
	return client.Status{Name: "s0", Ready: true, Health: &client.Health{Groups: []client.GroupHealth{g}}}
}

func TestPreStop(t *testing.T) {
	const timeout = 2 * time.Minute
	for _, tt := range []struct {
		name      string
		status    client.Status
		err       error
		noneReady bool
		want      time.Duration
	}{
		{name: "all healthy", status: statusWith("healthy healthy healthy")},
		{name: "another is down", status: statusWith("healthy healthy unreachable"), want: timeout},
		{name: "another is behind", status: statusWith("healthy healthy behind"), want: timeout},
		{name: "this one is behind", status: statusWith("behind healthy healthy")},
		{name: "this one is behind, and another is down", status: statusWith("behind healthy unreachable"), want: timeout},
		{name: "this one has lost its disk", status: statusWith("wiped healthy healthy")},
		{name: "one of five is down", status: statusWith("healthy healthy healthy healthy unreachable")},
		{name: "the quorum is lost", status: statusWith("healthy unreachable unreachable")},
		{name: "the sole voter", status: statusWith("healthy")},
		{name: "the sole voter, with a learner", status: statusWith("healthy behind?"), want: timeout},
		{name: "uninstall", status: statusWith("healthy healthy unreachable"), noneReady: true, want: dnsDelay},
		{name: "never joined", status: client.Status{Health: &client.Health{}}},
		{name: "ready, but the groups are unknown", status: client.Status{Ready: true, Health: &client.Health{}}, want: timeout},
		{name: "no answer", err: errors.New("connection refused"), want: silenceLimit},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				start := time.Now()
				_, err := PreStop{
					Status:    func(context.Context) (client.Status, error) { return tt.status, tt.err },
					NoneReady: func(context.Context) bool { return tt.noneReady },
				}.Wait(ctx)
				if got := time.Since(start); got != tt.want || errors.Is(err, client.ErrTimeout) != (got == timeout) {
					t.Errorf("returned %v after %v, want a wait of %v", err, got, tt.want)
				}
			})
		})
	}
}
