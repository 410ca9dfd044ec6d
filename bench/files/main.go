// Command files measures how long a push takes to be live on every host. It starts a secured
// cluster on loopback, kills its three servers, and runs "meshkv files sync" at each of the
// other agents. It pushes 200 files of 4 KiB, and then changes one file in each round.
//
//	make build && go -C bench run ./files -meshkv ../bin/meshkv
//
// A time covers the whole "meshkv files push" command, which returns when every host has
// reported its reload. The command fails if a change sends more than the file and the index.
package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

const (
	servers   = 3
	fileBytes = 4 << 10
	address   = "config/site"
)

func main() {
	bin := flag.String("meshkv", "../bin/meshkv", "path of the meshkv binary, relative to bench/")
	hosts := flag.Int("hosts", 20, "number of agents that sync")
	files := flag.Int("files", 200, "number of files")
	rounds := flag.Int("rounds", 10, "number of changes to one file")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *bin, max(*hosts, 1), max(*files, 1), max(*rounds, 1)); err != nil {
		fmt.Fprintln(os.Stderr, "files:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, bin string, hosts, files, rounds int) error {
	c, err := agents.New(ctx, agents.Options{Binary: bin, Agents: servers + hosts, Servers: servers, Secured: true, Flags: []string{"--log-level", "error"}})
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.Start(ctx); err != nil {
		return err
	}
	f := &fleet{agents: c.Agents[servers:], dir: c.Dir}
	for _, a := range f.agents {
		sync := &agents.Daemon{
			Name: "sync at " + a.Name, Binary: a.Binary, Log: f.copyOf(a) + ".log",
			Args: []string{"files", "sync", address, f.copyOf(a), "--addr", a.Addr(), "--check", "true", "--reload", "true"},
		}
		if err := sync.Start(); err != nil {
			return err
		}
		defer sync.Kill()
	}
	if err := agents.Await(ctx, agents.Timeout, "all hosts", f.allReport); err != nil {
		return err
	}
	for _, server := range c.Agents[:servers] {
		server.Kill()
	}

	var names []string
	for i := range files {
		names = append(names, fmt.Sprintf("dir-%d/file-%d.conf", i%10, i))
	}
	first, err := f.push(ctx, names)
	if err != nil {
		return err
	}
	fmt.Printf("%d files to %d hosts: %s\n", files, hosts, first)
	var changes []result
	for i := range rounds {
		r, err := f.push(ctx, names[i%files:][:1])
		if err != nil {
			return err
		}
		if r.SentBytes > first.SentBytes-int64(files-1)*fileBytes {
			return fmt.Errorf("a change to one file sent more than that file and the index: %s", r)
		}
		changes = append(changes, r)
	}
	slices.SortFunc(changes, func(a, b result) int { return int(a.elapsed - b.elapsed) })
	fmt.Printf("one file, median of %d: %s\none file, slowest: %s\n", rounds, changes[rounds/2], changes[rounds-1])
	return nil
}

type fleet struct {
	agents []*agents.Agent
	dir    string
}

func (f *fleet) copyOf(a *agents.Agent) string { return filepath.Join(f.dir, "copy-"+a.Name) }

func (f *fleet) allReport(ctx context.Context) error {
	out, err := f.agents[0].Run(ctx, "files", "status", address, "-o", "raw")
	if n := strings.Count(out, "\tok\t"); err == nil && n != len(f.agents) {
		return fmt.Errorf("%d hosts have reported", n)
	}
	return err
}

type result struct {
	SentChunks int   `json:"sent_chunks"`
	SentBytes  int64 `json:"sent_bytes"`
	elapsed    time.Duration
	received   uint64 // by the last agent on its mesh links, including the reports of all hosts
}

func (r result) String() string {
	return fmt.Sprintf("%v; %d chunks with %d bytes sent; one agent received %d bytes", r.elapsed.Round(time.Millisecond), r.SentChunks, r.SentBytes, r.received)
}

// push gives the named files new contents, pushes the directory, and compares every host's copy.
func (f *fleet) push(ctx context.Context, names []string) (r result, err error) {
	source, contents := filepath.Join(f.dir, "source"), make(map[string][]byte)
	for _, name := range names {
		contents[name] = make([]byte, fileBytes)
		rand.Read(contents[name])
		if err := os.MkdirAll(filepath.Dir(filepath.Join(source, name)), 0o755); err != nil {
			return r, err
		}
		if err := os.WriteFile(filepath.Join(source, name), contents[name], 0o644); err != nil {
			return r, err
		}
	}
	before, err := f.received(ctx)
	if err != nil {
		return r, err
	}
	start := time.Now()
	out, err := f.agents[0].Run(ctx, "files", "push", source, address, "-o", "json")
	if r.elapsed = time.Since(start); err != nil {
		return r, err
	}
	after, err := f.received(ctx)
	if err != nil {
		return r, err
	}
	for peer, n := range after {
		r.received += n - min(before[peer], n)
	}
	for _, a := range f.agents {
		for name, want := range contents {
			if got, err := os.ReadFile(filepath.Join(f.copyOf(a), name)); !bytes.Equal(got, want) {
				return r, fmt.Errorf("%s has a wrong copy of %s (%v)", a.Name, name, err)
			}
		}
	}
	return r, json.Unmarshal([]byte(out), &r)
}

// received returns the bytes that the last agent has received, by peer.
func (f *fleet) received(ctx context.Context) (map[string]uint64, error) {
	var status struct {
		Links []struct {
			Peer  string `json:"peer"`
			Bytes uint64 `json:"recv_bytes"`
		} `json:"links"`
	}
	err := f.agents[len(f.agents)-1].Get(ctx, "/v1/status", &status)
	byPeer := make(map[string]uint64)
	for _, l := range status.Links {
		byPeer[l.Peer] = l.Bytes
	}
	return byPeer, err
}
