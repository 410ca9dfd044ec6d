// Command peers compares meshkv with other gossip-based systems. It runs them through
// the same scenarios, interleaved in one run, and prints medians and ranges.
//
//	go -C bench run ./peers -rounds 5 -doc /tmp/peers.md
//
// It requires root, because each run gets its own network namespace so that the
// loopback byte counters measure only that run.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

func main() {
	only := flag.String("only", "", "comma-separated prefixes of scenario names (default: all)")
	systemNames := flag.String("systems", "", "comma-separated systems (default: all)")
	rounds := flag.Int("rounds", 5, "runs of each scenario; slow scenarios use fewer for the other systems")
	doc := flag.String("doc", "", "file for the Markdown report (default: stdout)")
	list := flag.Bool("list", false, "list the scenarios and exit")
	flag.Parse()
	if *list {
		for _, s := range scenarios() {
			fmt.Println(s.name)
		}
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, split(*only), split(*systemNames), *rounds, *doc); err != nil {
		fmt.Fprintln(os.Stderr, "peers:", err)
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

func run(ctx context.Context, only, systemNames []string, rounds int, doc string) error {
	dir, err := os.MkdirTemp("", "meshkv-peers-")
	if err != nil {
		return fmt.Errorf("create a temporary directory: %w", err)
	}
	bins := make(map[string]string)
	for i := range systems {
		s := &systems[i]
		if !selected(s.name, systemNames) {
			continue
		}
		if bins[s.name], err = agents.Build(ctx, dir, agents.BuildOptions{Source: s.module, Package: s.pkg}); err != nil {
			return err
		}
	}
	r := newReport()
	for _, sc := range scenarios() {
		if !selected(sc.name, only) {
			continue
		}
		for round := range rounds {
			for i := range systems {
				s := &systems[i]
				if bins[s.name] == "" || round >= sc.rounds(s, rounds) {
					continue
				}
				if why := sc.skip(s); why != "" {
					r.skip(sc.name, s.name, why)
					continue
				}
				began := time.Now()
				figures, err := runOnce(ctx, &sc, s, bins[s.name])
				if ctx.Err() != nil {
					return ctx.Err()
				}
				fmt.Fprintf(os.Stderr, "%s %s %d/%d %s: %v %v\n", sc.name, s.name, round+1, sc.rounds(s, rounds), time.Since(began).Round(time.Second), figures, err)
				r.add(sc.name, s.name, figures, err)
			}
		}
	}
	out := os.Stdout
	if doc != "" {
		if out, err = os.Create(doc); err != nil {
			return fmt.Errorf("write report: %w", err)
		}
		defer out.Close()
	}
	r.write(out, strings.Join(os.Args[1:], " "))
	return os.RemoveAll(dir)
}

// runOnce runs a scenario once on a new cluster.
func runOnce(ctx context.Context, sc *scenario, s *system, bin string) ([]figure, error) {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Minute)
	defer cancel()
	c, err := newCluster(ctx, s, bin, fmt.Sprintf("mkvpeers%d", os.Getpid()), sc.nodes, sc.keys)
	if err != nil {
		return nil, err
	}
	defer c.stop()
	return sc.run(ctx, c)
}
