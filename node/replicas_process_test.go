//go:build integration && unix

package node_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/freeport"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/trust"
)

// processConfig returns the configuration of a replica. The file "seeds" in dir stands in for DNS.
func processConfig(dir, authority, name, addr string) node.Config {
	return node.Config{
		Name: name, Bind: addr, Authority: authority, BootstrapExpect: 3, StrongKeyspaces: []string{"jobs"},
		ShutdownTimeout: agents.StopTimeout - 2*time.Second,
		Seeds: func(context.Context) ([]string, error) {
			text, err := os.ReadFile(filepath.Join(dir, "seeds"))
			return strings.Fields(string(text)), err
		},
	}
}

// TestReplicaProcess is the application that TestRunReplacesReplicaProcesses runs.
func TestReplicaProcess(t *testing.T) {
	args := strings.Split(os.Getenv("REPLICA"), "\n")
	if len(args) != 4 {
		t.Skip("runs only as a child process")
	}
	ctx, cancel := signal.NotifyContext(t.Context(), syscall.SIGTERM)
	defer cancel()
	events := must(os.OpenFile(filepath.Join(args[0], "events"), os.O_APPEND|os.O_WRONLY, 0))
	defer events.Close()
	cfg := processConfig(args[0], args[1], args[2], args[3])
	cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	if err := runReplica(ctx, cfg, func(e replicaEvent) { must(events.Write(append(must(json.Marshal(e)), '\n'))) }); err != nil {
		t.Fatal(err)
	}
}

// The test logs the longest time without a leader, which depends on the machine's load.
func TestRunReplacesReplicaProcesses(t *testing.T) {
	const rounds = 20
	dir, authority := t.TempDir(), writeAuthority(t, must(trust.NewAuthority(7, time.Now())))
	addrs := must(freeport.Addrs(3 + rounds + 1))
	write := func(file, text string) {
		if err := durable.ReplaceFile(filepath.Join(dir, file), []byte(text)); err != nil {
			t.Fatal(err)
		}
	}
	write("events", "")
	events := func() (all []replicaEvent) {
		for line := range strings.Lines(string(must(os.ReadFile(filepath.Join(dir, "events"))))) {
			if e := (replicaEvent{}); json.Unmarshal([]byte(line), &e) == nil { // the last line may be incomplete
				all = append(all, e)
			}
		}
		return all
	}
	await := func(kind string, replica int) {
		reported := func(e replicaEvent) bool { return e.Kind == kind && e.Name == fmt.Sprint("app-", replica) }
		for deadline := time.Now().Add(2 * time.Minute); !slices.ContainsFunc(events(), reported); time.Sleep(50 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("app-%d has not reported %q", replica, kind)
			}
		}
	}
	var replicas []*agents.Process
	start := func() {
		i := len(replicas)
		write("seeds", strings.Join(addrs[max(0, i-3):max(3, i+1)], " "))
		cmd := exec.Command(must(os.Executable()), "-test.run=^TestReplicaProcess$")
		cmd.Env = append(os.Environ(), "TMPDIR="+dir, "REPLICA="+strings.Join([]string{dir, authority, fmt.Sprint("app-", i), addrs[i]}, "\n"))
		cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
		p := must(agents.Start(cmd, ""))
		t.Cleanup(p.Kill)
		replicas = append(replicas, p)
	}
	for range 3 {
		start()
	}
	for i := range 3 {
		await("ready", i)
	}
	for round := range rounds {
		start()
		await("ready", round+3)
		if err := replicas[round].Stop(); err != nil {
			t.Fatalf("app-%d: %v", round, err)
		}
	}
	await("wrote", rounds)

	seen, observer := events(), processConfig(dir, authority, "observer", addrs[3+rounds])
	observer.BootstrapExpect = 0
	err := node.Run(t.Context(), observer, func(ctx context.Context, n *node.Node) error {
		if err := n.WaitReady(within(t, 2*time.Minute)); err != nil {
			return err
		}
		t.Logf("longest time without a leader: %v", checkReplicaEvents(t, seen, n))
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}
