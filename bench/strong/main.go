// Command strong compares strong keyspaces with other replicated stores. It runs the
// same load against three servers of each, and prints medians and ranges.
//
//	go -C bench run ./strong -rounds 5 -doc /tmp/strong.md
//	go -C bench run ./strong -systems meshkv,meshkv-secured -only writes,reads
//	go -C bench run ./strong -systems meshkv,baseline -bin baseline=/tmp/meshkv-0.1.0
//
// All data is on one disk, every write is synced, and this process runs all clients.
// Each round runs the systems in turn on new clusters, and the order rotates between
// rounds.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/bench/internal/results"
)

func main() {
	only := flag.String("only", "", "comma-separated prefixes of benchmark names (default: all)")
	systemNames := flag.String("systems", "", "comma-separated systems (default: all)")
	dir := flag.String("dir", "", "parent of the temporary data directories (default: the system's temporary directory)")
	doc := flag.String("doc", "", "also write the Markdown report to this file")
	list := flag.Bool("list", false, "list the benchmarks and exit")
	r := runner{bins: make(binaries)}
	flag.Func("bin", "use a prebuilt server, as `NAME=PATH`; NAME is meshkv, etcd, nats, or baseline for another meshkv to compare with; may be repeated", r.bins.set)
	r.results.RegisterFlag()
	flag.IntVar(&r.rounds, "rounds", 5, "runs of each benchmark")
	flag.DurationVar(&r.length, "time", 5*time.Second, "length of a run")
	flag.DurationVar(&r.warm, "warm", time.Second, "warm-up time before each run")
	flag.DurationVar(&r.idleTime, "rest", 30*time.Second, "length of an idle run")
	flag.IntVar(&r.kills, "n", 3, "number of leader kills in each failover run")
	agent := flag.String("agent", "", "extra flags for meshkv agents, as in: -agent '--log-store boltdb'")
	flag.Parse()
	r.agent = strings.Fields(*agent)
	if *list {
		for _, c := range benchmarks() {
			fmt.Println(c.name)
		}
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := r.run(ctx, *dir, split(*only), split(*systemNames), *doc); err != nil {
		fmt.Fprintln(os.Stderr, "strong:", err)
		os.Exit(1)
	}
}

func split(s string) []string {
	if s == "" {
		return nil
	}
	return strings.Split(s, ",")
}

// selected reports whether name starts with one of the prefixes, or prefixes is empty.
func selected(name string, prefixes []string) bool {
	for _, w := range prefixes {
		if strings.HasPrefix(name, w) {
			return true
		}
	}
	return len(prefixes) == 0
}

// A benchmark is one measurement, shown as a "cell" in the report. Benchmarks in the
// same group run consecutively on the same cluster.
type benchmark struct {
	name, group string
	run         func(r *runner, ctx context.Context, c *cluster) ([]figure, error)
}

func benchmarks() []benchmark {
	clients := func(name, group string, run func(*runner, context.Context, *cluster, int) ([]figure, error), n int) benchmark {
		return benchmark{fmt.Sprintf("%s-%d", name, n), group, func(r *runner, ctx context.Context, c *cluster) ([]figure, error) { return run(r, ctx, c, n) }}
	}
	return []benchmark{
		clients("writes", "load", (*runner).writes, 1),
		clients("writes", "load", (*runner).writes, 64),
		clients("writes", "load", (*runner).writes, 256),
		clients("reads", "load", (*runner).reads, 1),
		clients("reads", "load", (*runner).reads, 64),
		clients("reads", "load", (*runner).reads, 256),
		{"memory", "load", (*runner).memory},
		clients("lock", "lock", (*runner).locks, 1),
		clients("lock", "lock", (*runner).locks, 64),
		clients("contended", "lock", (*runner).contended, 32),
		{"failover", "failover", (*runner).failover},
		{"idle-50", "idle", (*runner).idle},
		{"many-50", "many", (*runner).many},
	}
}

// A runner runs the benchmarks.
type runner struct {
	rounds, kills          int
	length, warm, idleTime time.Duration
	agent                  []string // extra flags for meshkv agents
	bins                   binaries
	results                results.File
	report                 *report
}

func (r *runner) run(ctx context.Context, parent string, only, systemNames []string, doc string) (err error) {
	chosen, err := selectSystems(systemNames, r.bins)
	if err != nil {
		return err
	}
	for _, prefix := range only {
		if !slices.ContainsFunc(benchmarks(), func(b benchmark) bool { return strings.HasPrefix(b.name, prefix) }) {
			return fmt.Errorf("no benchmark starts with %q; -list prints their names", prefix)
		}
	}
	dir, err := os.MkdirTemp(parent, "meshkv-strong-")
	if err != nil {
		return fmt.Errorf("create a temporary directory: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if err := requireDisk(dir); err != nil {
		return err
	}
	for _, s := range chosen {
		if err := r.bins.build(ctx, s.server, dir); err != nil {
			return err
		}
	}
	groups := make(map[string][]benchmark)
	var order []string
	for _, c := range benchmarks() {
		if selected(c.name, only) {
			if groups[c.group] == nil {
				order = append(order, c.group)
			}
			groups[c.group] = append(groups[c.group], c)
		}
	}
	r.report = newReport()
	for _, group := range order {
		for round := range r.rounds {
			if err := r.report.probe(dir); err != nil {
				return err
			}
			for i := range chosen {
				r.runGroup(ctx, chosen[(i+round)%len(chosen)], dir, round, groups[group])
				if ctx.Err() != nil {
					return ctx.Err()
				}
			}
		}
	}
	r.report.end()
	r.report.write(os.Stdout)
	if doc != "" {
		f, err := os.Create(doc)
		if err != nil {
			return fmt.Errorf("write report: %w", err)
		}
		r.report.write(f)
		if err := f.Close(); err != nil {
			return fmt.Errorf("write report: %w", err)
		}
	}
	if r.report.failed() {
		return errors.New("some runs failed; see the notes below the table")
	}
	return r.results.Append(r.report.results()...)
}

// runGroup runs the benchmarks of a group on a new cluster. Failures are recorded in
// the report.
func (r *runner) runGroup(ctx context.Context, s *system, dir string, round int, group []benchmark) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	var more []string
	if s.name == ours || s.secured {
		more = r.agent
	}
	cl, err := newCluster(ctx, s, r.bins[s.server], dir, more)
	if err != nil {
		r.report.add(group[0].name, s.name, nil, err)
		fmt.Fprintf(os.Stderr, "%s %d/%d %s: %v\n", group[0].name, round+1, r.rounds, s.name, err)
		return
	}
	defer cl.stop()
	for _, c := range group {
		figures, err := c.run(r, ctx, cl)
		r.report.add(c.name, s.name, figures, err)
		outcome := brief(figures)
		if err != nil {
			outcome = err.Error()
		}
		fmt.Fprintf(os.Stderr, "%s %d/%d %s: %s\n", c.name, round+1, r.rounds, s.name, outcome)
	}
}
