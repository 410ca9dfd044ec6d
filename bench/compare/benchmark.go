package main

import (
	"fmt"
	"slices"
	"strings"
)

// A benchmark is one invocation of a program in bench/. The program must accept
// -results, and runs in a directory that has the agent's binary as ./meshkv.
type benchmark struct {
	name     string
	program  string
	args     string
	once     string // extra arguments in the first round, for a slow measurement that hardly varies
	optional bool   // runs only if selected by name
}

const strongArgs = "-bin meshkv=./meshkv -only writes-64,writes-256,reads-64,reads-256 -rounds 1 -time 1s -warm 300ms"

// The sizes keep one run of all default benchmarks below half a minute.
var benchmarks = []benchmark{
	{name: "strong", program: "strong", args: "-systems meshkv " + strongArgs},
	{name: "secured", program: "strong", args: "-systems meshkv-secured " + strongArgs, optional: true},
	{name: "propagation", program: "cluster", args: "-meshkv ./meshkv -puts 100 -missed 0"},
	{name: "get", program: "embedded", args: "-only get -keys 100000 -runs 3"},
	{name: "put", program: "embedded", args: "-only put -keys 100000 -duration 500ms"},
	{name: "heap", program: "embedded", args: "-only heap -keys 250000", once: "-rest 45s"}, // a replica drops its recent changes after 30 to 40 s
	// With -calm 100, the window starts after a fixed delay, however busy the agents are.
	{name: "idle", program: "agents", args: "-meshkv ./meshkv -calm 100 -windows 1 -window 3s"},
}

func benchmarkNames() []string {
	var names []string
	for _, b := range benchmarks {
		names = append(names, b.name)
	}
	return names
}

// selectBenchmarks returns the benchmarks in a comma-separated list, or the default ones
// if the list is empty.
func selectBenchmarks(list string) ([]benchmark, error) {
	all := slices.Clone(benchmarks)
	if list == "" {
		return slices.DeleteFunc(all, func(b benchmark) bool { return b.optional }), nil
	}
	names := strings.Split(list, ",")
	for _, name := range names {
		if !slices.Contains(benchmarkNames(), name) {
			return nil, fmt.Errorf("unknown benchmark %q; use %s", name, strings.Join(benchmarkNames(), ", "))
		}
	}
	return slices.DeleteFunc(all, func(b benchmark) bool { return !slices.Contains(names, b.name) }), nil
}
