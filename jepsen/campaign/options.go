//go:build linux

// Package campaign runs Jepsen-style tests from start to finish.
//
// [Run] starts a cluster (package lab), runs a workload while the nemesis injects
// faults, heals the cluster, and runs the checkers on the history. All artifacts go
// into one directory, from which [Open] can load the run again as a [SavedRun], to
// recheck or shrink it. A [Suite] runs many combinations of workloads and faults within
// a time budget, and a [MutantRunner] verifies that the checkers detect known bugs.
// Tests with a fixed script are built from [Execute] and [Inject].
//
// Runs with different directories may execute concurrently.
package campaign

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/jepsen/clocks"
	"github.com/meshkv/meshkv/jepsen/nemesis"
	"github.com/meshkv/meshkv/jepsen/process"
	"github.com/meshkv/meshkv/jepsen/workload"
)

// Options configure one run. They are saved with its results.
type Options struct {
	Workload string        `json:"workload"`
	Faults   []string      `json:"faults"`          // kinds of faults to inject; may be empty
	Exact    Exacts        `json:"exact,omitempty"` // fixed fault schedule; if set, Faults is derived from it
	Time     time.Duration `json:"time"`            // how long the workload and the nemesis run
	Seed     uint64        `json:"seed"`
	Nodes    int           `json:"nodes"`
	Clients  int           `json:"clients"`           // number of clients per node
	Pace     time.Duration `json:"pace"`              // average delay between a client's operations
	Plain    bool          `json:"plain"`             // run on the loopback interface, without namespaces
	Secured  bool          `json:"secured,omitempty"` // nodes use certificates, and clients an access token
	Binary   string        `json:"binary,omitempty"`
	Mutant   string        `json:"mutant,omitempty"` // patch that injects a bug into the binary
	Dir      string        `json:"-"`                // directory for the run's artifacts
	built    string        // path of the binary that Build produced
}

// Errors that a run can return.
var (
	ErrOptions     = errors.New("invalid options")
	ErrUnsupported = errors.New("this machine or user cannot inject the fault")
)

// Build compiles the binary into dir, so that several runs with these options can share
// it. Without a call to Build, each run compiles its own.
func (o *Options) Build(ctx context.Context, dir string) (err error) {
	if o.Binary != "" {
		return nil
	}
	_, kinds, err := o.resolve()
	switch {
	case err != nil:
	case slices.ContainsFunc(kinds, needsClocks):
		o.built, err = clocks.Build(ctx, dir, o.Mutant)
	default:
		o.built, err = process.Build(ctx, dir, o.Mutant)
	}
	return err
}

// resolve validates the options and looks up the workload and the kinds of faults.
func (o *Options) resolve() (w workload.Workload, kinds []nemesis.Kind, err error) {
	w, known := workload.Find(o.Workload)
	if !known {
		return w, nil, fmt.Errorf("%w: unknown workload %q; choose from %s", ErrOptions, o.Workload, strings.Join(Workloads(), ", "))
	}
	if len(o.Exact) > 0 {
		o.Faults = nil
		for _, e := range o.Exact {
			if !slices.Contains(o.Faults, e.Kind) {
				o.Faults = append(o.Faults, e.Kind)
			}
		}
	}
	for _, name := range o.Faults {
		k, known := nemesis.Find(name)
		if !known {
			return w, nil, fmt.Errorf("%w: unknown fault %q; choose from %s", ErrOptions, name, strings.Join(Faults(), ", "))
		}
		kinds = append(kinds, k)
	}
	switch i := slices.IndexFunc(kinds, func(k nemesis.Kind) bool { return k.LosesData }); {
	case w.Strong && i >= 0:
		err = fmt.Errorf("%w: %s cannot be used with a strong keyspace, which does not readmit a voter that lost its disk", ErrOptions, kinds[i].Name)
	case o.Time < time.Second || o.Time > 24*time.Hour:
		err = fmt.Errorf("%w: time is %v; it must be between 1s and 24h", ErrOptions, o.Time)
	case o.Nodes < 1 || o.Nodes > 80:
		err = fmt.Errorf("%w: %d nodes; there must be 1 to 80", ErrOptions, o.Nodes)
	case w.Etcd && o.Plain, w.Consul && o.Plain, w.Redis && o.Plain:
		err = fmt.Errorf("%w: %s requires network namespaces", ErrOptions, w.Name)
	case w.Strong && o.Nodes < 3:
		err = fmt.Errorf("%w: %s requires at least 3 nodes", ErrOptions, w.Name)
	case o.Clients < 1 || o.Clients > 1000:
		err = fmt.Errorf("%w: %d clients per node; there must be 1 to 1000", ErrOptions, o.Clients)
	case o.Binary != "" && o.Mutant != "":
		err = fmt.Errorf("%w: a mutant is built from source, so it cannot be combined with a binary", ErrOptions)
	}
	return w, kinds, err
}

// Command returns the command line that repeats the run. The seed is the same, but
// real-time scheduling is not.
func (o *Options) Command() string {
	text := fmt.Sprintf("go run ./jepsen/cmd/jepsen run -w %s -n %s -time %v -seed %d -nodes %d -clients %d -pace %v",
		o.Workload, strings.Join(o.Faults, ","), o.Time, o.Seed, o.Nodes, o.Clients, o.Pace)
	if len(o.Faults) == 0 {
		text = strings.Replace(text, "-n  ", "-n none ", 1)
	}
	if len(o.Exact) > 0 {
		text += " -exact " + o.Exact.String()
	}
	if o.Plain {
		text += " -plain"
	}
	if o.Secured {
		text += " -secured"
	}
	if o.Binary != "" {
		text += " -binary " + o.Binary
	}
	if o.Mutant != "" {
		text += " -mutant " + o.Mutant
	}
	return text
}

// Workloads returns the names of all workloads.
func Workloads() (names []string) {
	for _, w := range workload.All() {
		names = append(names, w.Name)
	}
	return names
}

// Faults returns the names of all kinds of faults.
func Faults() (names []string) {
	for _, k := range nemesis.All() {
		names = append(names, k.Name)
	}
	return names
}
