package model

import (
	"flag"
	"reflect"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/tier"
)

var (
	schedules = flag.Int("schedules", tier.Size(400, 5_000), "random schedules to run")
	steps     = flag.Int("steps", 400, "steps per schedule")
	seed      = flag.Uint64("seed", 0, "seed of the first schedule, incremented for each further one; 0 uses the test tier's seed")
)

// firstSeed returns the -seed flag, or the default of the tier.
func firstSeed(t *testing.T) uint64 {
	if *seed != 0 {
		return *seed
	}
	return tier.Seed(t)
}

func TestSchedules(t *testing.T) {
	first := firstSeed(t)
	n := tier.Short(min(200, *schedules), *schedules)
	t.Logf("%d schedules of %d steps from seed %d", n, *steps, first)
	var all tally
	sum := reflect.ValueOf(&all).Elem()
	for i := range n {
		s := first + uint64(i)
		happened, v := run(s, *steps, bugNone)
		if v != nil {
			t.Fatalf("schedule %d, step %d: %s\nreproduce: go test ./crdt/model -run TestSchedules -schedules 1 -steps %d -seed %d",
				i+1, v.step, v.text, *steps, s)
		}
		for f := range sum.NumField() {
			sum.Field(f).SetInt(sum.Field(f).Int() + reflect.ValueOf(happened).Field(f).Int())
		}
	}
	t.Logf("no violation; in all: %+v", all)
	for f := range sum.NumField() {
		if n >= 200 && *steps >= 400 && sum.Field(f).Int() == 0 {
			t.Errorf("%s never happened", sum.Type().Field(f).Name)
		}
	}
}

// A seed always produces the same schedule.
func TestScheduleReplays(t *testing.T) {
	first := firstSeed(t)
	for i := range uint64(20) {
		a, _ := run(first+i, *steps, bugNone)
		if b, _ := run(first+i, *steps, bugNone); a != b {
			t.Fatalf("seed %d: %+v, then %+v", first+i, a, b)
		}
	}
}

// A bug is an incorrect way to use package crdt that a schedule can enable. The checker
// must catch each one.
type bug string

const (
	bugNone              bug = ""
	bugCellsLater        bug = "cells captured later than the clock"
	bugClockLater        bug = "clock captured later than the cells"
	bugDropEarly         bug = "removals applied before the round concludes"
	bugConcludeEarly     bug = "an interrupted round counted as completed"
	bugHideProvisional   bug = "provisional cells not offered to peers"
	bugRoundSurvives     bug = "a round that survives a restart"
	bugKeepInc           bug = "an Inc kept at a restart"
	bugKeepCleanInc      bug = "an Inc kept after a clean stop"
	bugSeqRestarts       bug = "a sequence that restarts after leaving"
	bugLeaveAtOnce       bug = "leaving without a completed round"
	bugLocalExpiry       bug = "expiry by the local clock"
	bugCloseEvent        bug = "closing as an event"
	bugClockWithoutCells bug = "a damaged store that keeps C without its S"
	bugForgetPending     bug = "D not persisted"
	bugCountAnswers      bug = "a member without a survey is ignored"
	bugSkipClosed        bug = "a member whose incarnation is closed counts as gone while it is listed"
	bugSurveyEmpty       bug = "a replica takes part in sealing before its initial sync"
	bugSkipSilent        bug = "a proposal is adopted without the members that have not answered"
	bugAnyAck            bug = "the acceptance of an earlier proposal counts"
)
