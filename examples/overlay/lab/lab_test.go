//go:build linux && integration

package lab

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/examples/overlay"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
)

// TestMain lets the test binary double as the agent process.
func TestMain(m *testing.M) {
	if len(os.Args) == 4 && os.Args[1] == "agent" {
		ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
		defer stop()
		if err := Dir(os.Args[2]).RunAgent(ctx, os.Args[3]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

func needLab(t *testing.T) {
	t.Helper()
	if err := Probe(); err != nil {
		t.Skipf("SKIPPED, NOTHING WAS TESTED: %v", err)
	}
}

// newDir returns a lab directory and a namespace prefix. When the test ends, it takes
// the lab down and checks that nothing is left.
func newDir(t *testing.T, kind string) (Dir, string) {
	prefix := fmt.Sprintf("mkvt%d%s", os.Getpid(), kind)
	d := Dir(filepath.Join(t.TempDir(), "lab"))
	if err := os.Mkdir(string(d), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		s, _ := d.Load()
		if t.Failed() && s != nil {
			for _, h := range s.Hosts {
				t.Logf("log of %s:\n%s", h.Name, agents.Tail(d.logFile(h.Name)))
			}
		}
		for range 2 {
			if err := d.Down(context.Background()); err != nil {
				t.Errorf("Down: %v", err)
			}
		}
		if s != nil {
			for _, h := range s.Hosts {
				if h.Agent.Alive() {
					t.Errorf("the agent of %s is left behind", h.Name)
				}
			}
		}
		if left, err := netlab.Namespaces(prefix); err != nil || len(left) > 0 {
			t.Errorf("left behind: %v, %v", left, err)
		}
		d.Clean()
		if _, err := os.Stat(string(d)); !errors.Is(err, os.ErrNotExist) {
			files, _ := os.ReadDir(string(d))
			t.Errorf("left behind in %s: %v", d, files)
		}
	})
	return d, prefix
}

func up(t *testing.T, d Dir, prefix string, hosts, containers int) *State {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	s, err := d.Up(t.Context(), UpOptions{Prefix: prefix, Hosts: hosts, Containers: containers, Agent: []string{self, "agent"}})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func settle(t *testing.T, s *State, what string, within time.Duration) {
	t.Helper()
	settled, err := s.Settle(t.Context(), within)
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
	// An agent may learn of a claim from a server before its own host's read-only
	// replica has it.
	verdicts := s.Verify(t.Context())
	for end := time.Now().Add(within); slices.ContainsFunc(verdicts, func(v Verdict) bool { return !v.OK() }) && time.Now().Before(end); {
		time.Sleep(50 * time.Millisecond)
		verdicts = s.Verify(t.Context())
	}
	for _, v := range verdicts {
		if !v.OK() {
			t.Errorf("%s: kernel and store of %s differ: %+v, %v", what, v.Host, v.Differ, v.Err)
		}
	}
	if c := s.VerifyLeases(t.Context()); c.Err != nil || c.Leases < len(s.Live()) {
		t.Errorf("%s: %d leases of %d live hosts, %v", what, c.Leases, len(s.Live()), c.Err)
	}
	t.Logf("%s: settled %v", what, settled)
}

func pingAll(t *testing.T, s *State, what string) {
	t.Helper()
	pings := s.PingAll(t.Context(), 5)
	if len(pings) == 0 {
		t.Errorf("%s: no pings were sent", what)
	}
	for _, p := range pings {
		if !p.OK() {
			t.Errorf("%s: %s to %s: replied %v, want %v, %v", what, p.From, p.To, p.Replied, p.Expected, p.Err)
		}
	}
}

// TestLab takes a lab through its whole life cycle, with real processes and the real
// kernel.
func TestLab(t *testing.T) {
	needLab(t)
	t.Parallel()
	d, prefix := newDir(t, "l")
	s := up(t, d, prefix, 3, 2)
	if _, err := d.Up(t.Context(), UpOptions{Prefix: prefix, Hosts: 1}); !errors.Is(err, ErrExists) {
		t.Errorf("a second Up = %v, want ErrExists", err)
	}
	settle(t, s, "after up", 30*time.Second)
	pingAll(t, s, "after up")

	// Corrupt h1's kernel tables, to test both the check and the repair.
	h1, err := s.Host("h1")
	if err != nil {
		t.Fatal(err)
	}
	corruptKernel(t, s, *h1, overlay.Changes{
		SetForward:   []overlay.Forward{{MAC: overlay.DeriveMAC("stale"), VTEP: netip.MustParseAddr("10.250.0.3")}},
		DropNeighbor: []overlay.Neighbor{{IP: s.Containers[2].IP}},
	})
	for _, v := range s.Verify(t.Context()) {
		if v.Err != nil || v.Host != "h1" && !v.OK() {
			t.Errorf("after corrupting h1: %s OK %v (%+v, %v)", v.Host, v.OK(), v.Differ, v.Err)
		}
		// The agent's periodic repair may run before the check. Only then may the check pass h1.
		if v.Host == "h1" && v.OK() {
			if have, err := s.clientFor(*h1).kernel(); err != nil || overlay.Diff(v.Want, have).Len() > 0 {
				t.Fatalf("the check finds nothing wrong with h1, whose kernel still differs: %+v, %v", overlay.Diff(v.Want, have), err)
			}
		}
	}
	settle(t, s, "after the repair", 30*time.Second)

	// Verify must report a device that is down, even though its entries are correct.
	nl, err := s.namespace("h1").Handle()
	if err != nil {
		t.Fatal(err)
	}
	defer nl.Close()
	tunnel, err := nl.LinkByName(vxlanLink)
	if err != nil {
		t.Fatal(err)
	}
	if err := nl.LinkSetDown(tunnel); err != nil {
		t.Fatal(err)
	}
	for _, v := range s.Verify(t.Context()) {
		if v.Host == "h1" && (v.Err == nil || !strings.Contains(v.Err.Error(), vxlanLink+": it is down")) {
			t.Errorf("with its tunnel down, h1 is %+v", v)
		}
	}
	if err := nl.LinkSetUp(tunnel); err != nil {
		t.Fatal(err)
	}
	settle(t, s, "after the tunnel was down", 30*time.Second)

	if err := d.Move(t.Context(), s, "c1-1", "h2"); err != nil {
		t.Fatal(err)
	}
	settle(t, s, "after the move", 30*time.Second)
	pingAll(t, s, "after the move")

	if err := d.Kill(t.Context(), s, "h3", false); err != nil {
		t.Fatal(err)
	}
	settle(t, s, "after the kill", 30*time.Second)
	pingAll(t, s, "after the kill")
}

// A failed Up keeps the agents' logs until the lab is cleaned up.
func TestFailedUpKeepsLogs(t *testing.T) {
	needLab(t)
	t.Parallel()
	d, prefix := newDir(t, "f")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() { // cancel Up once the agent has failed, as a user would with Ctrl-C
		defer cancel()
		for ctx.Err() == nil {
			if log, err := os.ReadFile(d.logFile("h1")); err == nil && strings.Contains(string(log), "no such port") {
				return
			}
			time.Sleep(10 * time.Millisecond)
		}
	}()
	_, err := d.Up(ctx, UpOptions{Prefix: prefix, Hosts: 1, Agent: []string{"/bin/sh", "-c", "echo no such port; exit 1"}})
	if err == nil || !strings.Contains(err.Error(), d.failedDir()) {
		t.Fatalf("Up = %v, want an error that names %s", err, d.failedDir())
	}
	if log, err := os.ReadFile(filepath.Join(d.failedDir(), "h1.log")); err != nil || string(log) != "no such port\n" {
		t.Errorf("the log is %q, %v", log, err)
	}
}

func corruptKernel(t *testing.T, s *State, h Host, c overlay.Changes) {
	t.Helper()
	nl, err := s.namespace(h.Name).Handle()
	if err != nil {
		t.Fatal(err)
	}
	defer nl.Close()
	dev, err := overlay.OpenDevice(nl, vxlanLink)
	if err != nil {
		t.Fatal(err)
	}
	if err := dev.Apply(c); err != nil {
		t.Fatal(err)
	}
}

// A partition hides each side's hosts from the other side, and healing restores them.
func TestLabPartition(t *testing.T) {
	needLab(t)
	t.Parallel()
	d, prefix := newDir(t, "p")
	s := up(t, d, prefix, 2, 1)
	settle(t, s, "after up", 30*time.Second)
	if err := d.Partition(s, [][]string{{"h1"}, {"h2"}}); err != nil {
		t.Fatal(err)
	}
	settle(t, s, "in the partition", 30*time.Second)
	pingAll(t, s, "in the partition")
	dropped, err := d.Heal(s)
	if err != nil || dropped.Packets == 0 {
		t.Fatalf("Heal = %+v, %v, want dropped packets: without them there was no partition", dropped, err)
	}
	settle(t, s, "after healing", 30*time.Second)
	pingAll(t, s, "after healing")
}

// Hosts that cannot renew their leases keep reaching each other.
func TestLabMinorityKeepsForwarding(t *testing.T) {
	needLab(t)
	t.Parallel()
	d, prefix := newDir(t, "m")
	s := up(t, d, prefix, 4, 1)
	settle(t, s, "after up", 30*time.Second)
	if err := d.Partition(s, [][]string{{"h1", "h2"}, {"h3", "h4"}}); err != nil {
		t.Fatal(err)
	}
	time.Sleep(LeaseTTL + 5*time.Second)
	if _, err := s.Settle(t.Context(), 30*time.Second); err != nil {
		t.Fatal(err)
	}
	pingAll(t, s, "after the minority's leases have ended")
}

// Down cleans up after an Up that crashed at any step, and does not kill processes that
// the lab did not start.
func TestDownAfterCrash(t *testing.T) {
	needLab(t)
	for _, step := range []string{"planned", "switch", "host", "started"} {
		t.Run(step, func(t *testing.T) {
			d, prefix := newDir(t, "d")
			s, err := Plan(prefix, 2, 1)
			if err != nil {
				t.Fatal(err)
			}
			other := exec.Command("sleep", "600")
			if err := other.Start(); err != nil {
				t.Fatal(err)
			}
			defer func() { other.Process.Kill(); other.Wait() }()
			// Simulate PID reuse: the recorded agent is gone, and another process has
			// its PID.
			s.Hosts[1].Agent = netlab.Process{PID: other.Process.Pid, Start: 1, Cmd: "sleep 600"}
			if err := d.Save(s); err != nil {
				t.Fatal(err)
			}
			if step == "planned" {
				return
			}
			if err := s.Switch().Create(); err != nil {
				t.Fatal(err)
			}
			if step == "switch" {
				return
			}
			if err := s.buildHost(s.Hosts[0]); err != nil {
				t.Fatal(err)
			}
			if step == "started" {
				if err := d.startAgent(s, &s.Hosts[0], []string{"/bin/sleep", "600", "600"}); err != nil {
					t.Fatal(err)
				}
			}
			if err := d.Down(t.Context()); err != nil {
				t.Error(err)
			}
			if err := other.Process.Signal(syscall.Signal(0)); err != nil {
				t.Errorf("Down killed a process that the lab had not started: %v", err)
			}
		})
	}
}
