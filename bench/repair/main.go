// Command repair measures how the cost of import, undo, rollback, restore and "keyspace restore" grows
// with the data. It runs each at one agent with a memory limit, for two sizes that differ tenfold, and prints
// the CPU time of the agent and the CLI together. It also measures an undo that merges the histories of two agents.
//
//	make build && go -C bench run ./repair -meshkv ../bin/meshkv
//
// It requires Linux.
package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/bench/internal/measure"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// A dataset is the contents of the keyspace.
type dataset struct {
	name, mode string
	line       string // of an export, with a verb for the number of the key or element
}

// write saves an export of the given size in dir, and returns its path.
func (d dataset) write(dir string, size int) (string, error) {
	var lines bytes.Buffer
	for i := range size {
		fmt.Fprintf(&lines, d.line+"\n", i)
	}
	path := filepath.Join(dir, "export")
	return path, os.WriteFile(path, lines.Bytes(), 0o600)
}

var datasets = []dataset{
	{"eventual keys", "eventual", `{"key":"k/%08d","value":"0123456789abcdef0123456789abcdef"}`},
	{"strong keys", "strong", `{"key":"k/%08d","value":"0123456789abcdef0123456789abcdef"}`},
	{"one set", "eventual", `{"verb":"set-add","key":"k/set","path":["%08d"]}`},
}

var repairs = []string{"import", "undo", mergedUndo, "rollback", "restore", "keyspace restore"}

const deleteAll = "del --prefix ks/k/ --yes"

var agentFlags = []string{"--max-memory", "256MiB"}

func main() {
	log.SetFlags(0)
	binary := flag.String("meshkv", "../bin/meshkv", "path of the meshkv binary")
	size := flag.Int("size", 100_000, "the larger number of keys or elements")
	rounds := flag.Int("rounds", 5, "number of runs of each size")
	flag.Parse()
	if *size < 10 || *rounds < 1 {
		log.Fatal("-rounds must be positive, and -size at least 10")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	for _, d := range datasets {
		small, large := results{cpu: make(map[string][]float64)}, results{cpu: make(map[string][]float64)}
		for range *rounds {
			if err := small.run(ctx, *binary, d, *size/10); err != nil {
				log.Fatal(err)
			}
			if err := large.run(ctx, *binary, d, *size); err != nil {
				log.Fatal(err)
			}
		}
		for _, name := range repairs {
			if len(large.cpu[name]) == 0 {
				continue
			}
			a, b := measure.Median(small.cpu[name]), measure.Median(large.cpu[name])
			fmt.Printf("%s, %s: %.2f s and %.2f s, ratio %.1f\n", d.name, name, a, b, b/a)
		}
		fmt.Printf("%s: the agent's peak memory is %.0f MiB\n", d.name, large.peakMiB)
	}
}

// results holds the measurements of one size.
type results struct {
	cpu     map[string][]float64 // seconds, by repair
	peakMiB float64
}

// run measures each repair once.
func (r *results) run(ctx context.Context, binary string, d dataset, size int) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	if err := r.runAlone(ctx, binary, d, size); err != nil || d.mode == "strong" { // every server has all the history
		return err
	}
	return r.runMerged(ctx, binary, d, size)
}

// runAlone measures the repairs in a new cluster of one agent.
func (r *results) runAlone(ctx context.Context, binary string, d dataset, size int) error {
	cluster, err := agents.New(ctx, agents.Options{Binary: binary, Agents: 1, Servers: 1, Flags: agentFlags})
	if err != nil {
		return err
	}
	defer cluster.Close()
	export, err := d.write(cluster.Dir, size)
	if err != nil {
		return err
	}
	if err := cluster.Start(ctx); err != nil {
		return err
	}
	agent, saved := cluster.Agents[0], filepath.Join(cluster.Dir, "backup")
	for _, step := range []struct{ repair, damage, command string }{
		{"import", "keyspace create ks --mode " + d.mode, "import ks " + export},
		{"", "", "backup " + saved},
		{"undo", deleteAll, "undo ks --since BEFORE"},
		{"rollback", deleteAll, "keyspace rollback ks --to BEFORE"},
		{"restore", deleteAll, "restore " + saved + " --wins backup"},
		{"keyspace restore", "keyspace rm ks --yes", "keyspace restore ks"},
	} {
		before := time.Now().UTC().Format(time.RFC3339Nano)
		if step.damage != "" {
			if _, err := cpuOf(ctx, agent, step.damage); err != nil {
				return err
			}
		}
		seconds, err := cpuOf(ctx, agent, strings.Replace(step.command, "BEFORE", before, 1))
		if err != nil {
			return err
		}
		r.cpu[step.repair] = append(r.cpu[step.repair], seconds)
	}
	return r.notePeak(agent)
}

func (r *results) notePeak(agent *agents.Agent) error {
	peak, err := measure.PeakResidentMiB(agent)
	r.peakMiB = max(r.peakMiB, peak)
	return err
}

// cpuOf runs a command at an agent, and returns its CPU time; see cpuDuring.
func cpuOf(ctx context.Context, agent *agents.Agent, command string) (float64, error) {
	return cpuDuring(ctx, []*agents.Agent{agent}, func() error { return run(ctx, agent, command) })
}

func run(ctx context.Context, agent *agents.Agent, command string) error {
	_, err := agent.Run(ctx, append(strings.Fields(command), "--timeout", "2m")...)
	return err
}

// cpuDuring returns the seconds of CPU time that the agents and the commands of work have used. That
// includes the next second, in which the agents store the writes.
func cpuDuring(ctx context.Context, all []*agents.Agent, work func() error) (float64, error) {
	before, err := usedCPU(all)
	if err != nil {
		return 0, err
	}
	if err := work(); err != nil {
		return 0, err
	}
	if err := wait.Sleep(ctx, time.Second); err != nil {
		return 0, err
	}
	after, err := usedCPU(all)
	return (after - before).Seconds(), err
}

// usedCPU returns the CPU time of the agents, and of the commands that have exited.
func usedCPU(all []*agents.Agent) (time.Duration, error) {
	var children syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_CHILDREN, &children); err != nil {
		return 0, err
	}
	total := time.Duration(children.Utime.Nano() + children.Stime.Nano())
	for _, agent := range all {
		own, err := measure.CPU(agent)
		if err != nil {
			return 0, err
		}
		total += own
	}
	return total, nil
}
