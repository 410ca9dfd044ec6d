//go:build linux

package main

import (
	"slices"
	"time"
)

const (
	// agentCount is the size of the cluster. Agent i is in zone i%len(zones), and the
	// first agent of each zone is a server.
	agentCount = 9
	// loss is the fraction of packets that are lost between zones, in each direction.
	loss = 0.001

	eventualKeyspace = "eventual"
	strongKeyspace   = "strong"
	valueSize        = 100
)

var zones = [...]string{"a", "b", "c"}

// roundTrips holds the round-trip times between zones.
var roundTrips = [len(zones)][len(zones)]time.Duration{
	{0, 40 * time.Millisecond, 150 * time.Millisecond},
	{40 * time.Millisecond, 0, 80 * time.Millisecond},
	{150 * time.Millisecond, 80 * time.Millisecond, 0},
}

func zoneOf(agent int) int { return agent % len(zones) }

// farthest returns the one-way delay of the direct path from a zone to the zone that is
// farthest from it.
func farthest(zone int) time.Duration { return slices.Max(roundTrips[zone][:]) / 2 }
