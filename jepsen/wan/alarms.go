//go:build linux

package main

import (
	"bytes"
	"context"
	"fmt"

	"github.com/meshkv/meshkv/client"
)

// An agent is a member of the cluster under test, in real or in virtual time.
type agent struct {
	client.Cluster
	log func() ([]byte, error) // returns everything that the agent has logged
}

// alarms counts reactions to failures. Without a fault, each of them is a false alarm.
type alarms struct {
	suspicions int // times that an agent marked a member as suspect
	failures   int // times that an agent marked a member as failed
	terms      int // Raft terms of the strong keyspace and the placement table; each election starts one
}

func (a alarms) plus(b alarms) alarms {
	return alarms{a.suspicions + b.suspicions, a.failures + b.failures, a.terms + b.terms}
}

func (a alarms) minus(b alarms) alarms {
	return alarms{a.suspicions - b.suspicions, a.failures - b.failures, a.terms - b.terms}
}

func (a alarms) String() string {
	return fmt.Sprintf("%d members suspected, %d declared failed, %d elections", a.suspicions, a.failures, a.terms)
}

// countAlarms returns the alarms since the cluster was created. It reads changes of
// membership from the logs, because polling would miss short ones.
func countAlarms(ctx context.Context, agents []agent) (sum alarms, err error) {
	for _, a := range agents {
		log, err := a.log()
		if err != nil {
			return sum, err
		}
		sum.suspicions += bytes.Count(log, []byte("status=suspect"))
		sum.failures += bytes.Count(log, []byte("status=failed"))
	}
	for _, keyspace := range []string{strongKeyspace, "_system"} {
		info, err := agents[0].StrongInfo(ctx, keyspace)
		if err != nil {
			return sum, fmt.Errorf("read the Raft term of %s: %w", keyspace, err)
		}
		sum.terms += int(info.Term)
	}
	return sum, nil
}
