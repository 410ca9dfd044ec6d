//go:build linux && integration

package rootless_test

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/examples/overlay/netlab"
	"github.com/meshkv/meshkv/jepsen/cuts"
	"github.com/meshkv/meshkv/jepsen/process"
	"github.com/meshkv/meshkv/jepsen/rootless"
	"github.com/meshkv/meshkv/jepsen/segment"
	"github.com/meshkv/meshkv/jepsen/tapswitch"
)

// task makes this test's program a harness that any user may run.
const task = "MESHKV_ROOTLESS_TEST"

func TestMain(m *testing.M) {
	work, ok := map[string]func() error{"network": network, "wait": wait, "probe": probe}[os.Getenv(task)]
	if !ok {
		os.Exit(m.Run())
	}
	if err := rootless.Enter(); err != nil {
		fmt.Println("SKIPPED:", err)
		os.Exit(77)
	}
	if err := work(); err != nil {
		fmt.Println(err)
		os.Exit(3)
	}
	os.Exit(42) // a code that nothing else has: the outer program is to end with it
}

// network cuts two hosts off from each other, has their frames come late, and proves both.
func network() error {
	s, err := segment.New("mkvnoroot", 2)
	if s != nil { // there may be something of it even after an error
		defer s.Close()
	}
	if err != nil {
		return err
	}
	a, err := s.Hosts[0].ListenPacket(7000)
	if err != nil {
		return err
	}
	b, err := s.Hosts[1].ListenPacket(7000)
	if err != nil {
		return err
	}
	hear := func(text string) error {
		if _, err := a.WriteToUDPAddrPort([]byte(text), s.Hosts[1].At(7000)); err != nil {
			return err
		}
		b.SetReadDeadline(time.Now().Add(10 * time.Second))
		got := make([]byte, 100)
		n, err := b.Read(got)
		if err == nil && string(got[:n]) != text {
			err = fmt.Errorf("heard %q instead of %q", got[:n], text)
		}
		return err
	}
	if err := hear("before"); err != nil {
		return err
	}
	cut, err := cuts.Inflict(s.Switch, cuts.Fault{Name: "cut", Pairs: cuts.BothWays([]string{"n1"}, []string{"n2"})})
	if err != nil {
		return err
	}
	if _, err := a.WriteToUDPAddrPort([]byte("during"), s.Hosts[1].At(7000)); err != nil {
		return err
	}
	counted, err := cut.Count()
	if err != nil {
		return err
	}
	if err := errors.Join(cut.Proves(counted), cut.Heal()); err != nil {
		return err
	}
	if err := hear("after"); err != nil {
		return err
	}
	troubled, err := tapswitch.Open(s.Switch, s.Names(), 1)
	if err != nil {
		return err
	}
	slow, there := tapswitch.Effects{Latency: 20 * time.Millisecond}, []cuts.Pair{{From: "n1", To: "n2"}}
	if err := errors.Join(troubled.Set(there, slow), hear("late"), slow.Proves(troubled.Counts(there)), troubled.Close()); err != nil {
		return err
	}
	fmt.Println("cut, slowed down and healed as", rootless.Probe()[0].Evidence)
	return s.Close()
}

// wait starts a process as harnesses do, tells who both are, and stays.
func wait() error {
	sleeper := exec.Command("sleep", "600")
	sleeper.Stdout = os.Stdout
	if err := process.NewStarter().Start(sleeper, netlab.Namespace{}); err != nil {
		return err
	}
	fmt.Println("waits")
	select {}
}

func probe() error {
	for _, c := range rootless.Probe() {
		fmt.Printf("%s\t%v\t%s\n", c.Name, c.Works, c.Evidence)
	}
	return nil
}

// asNobody is this test's program, run for a task by a user who is not root.
func asNobody(t *testing.T, what string) *exec.Cmd {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	credential := (*syscall.Credential)(nil)
	if os.Geteuid() == 0 {
		// What go test builds is for its own user's eyes.
		dir, err := os.MkdirTemp("", "meshkv-rootless-")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { os.RemoveAll(dir) })
		program, err := os.ReadFile(self)
		if err != nil {
			t.Fatal(err)
		}
		self = filepath.Join(dir, "harness")
		if err := errors.Join(os.WriteFile(self, program, 0o755), os.Chmod(self, 0o755), os.Chmod(dir, 0o755)); err != nil {
			t.Fatal(err)
		}
		credential = &syscall.Credential{Uid: 65534, Gid: 65534}
	}
	cmd := exec.Command(self)
	cmd.Dir = os.TempDir()
	cmd.Env = append(os.Environ(), task+"="+what)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: credential, Pdeathsig: syscall.SIGKILL}
	return cmd
}

// finish runs a task to its end and returns what it printed; it skips the test where the kernel has no namespaces for users.
func finish(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	switch code := cmd.ProcessState.ExitCode(); code {
	case 42:
	case 77:
		t.Skipf("%s, NOTHING WAS TESTED", bytes.TrimSpace(out))
	default:
		t.Fatalf("exit code %d: %s", code, out)
	}
	return string(out)
}

// Who is not root has hosts on a switch that can be cut.
func TestNetworkWithoutRoot(t *testing.T) {
	if _, err := exec.LookPath("nft"); err != nil {
		t.Skip("SKIPPED, NOTHING WAS TESTED: nft is not installed (package nftables)")
	}
	before, err := netlab.Namespaces("mkvnoroot")
	if err != nil {
		t.Fatal(err)
	}
	if out := finish(t, asNobody(t, "network")); !strings.Contains(out, "is root of namespaces of its own") {
		t.Errorf("the program says %q", out)
	}
	if after, err := netlab.Namespaces("mkvnoroot"); err != nil || len(after) != len(before) {
		t.Errorf("outside there are %v, before there were %v: %v", after, before, err)
	}
}

// When the program that the user started is killed, so is all that it runs, in whatever namespace.
func TestKilledWithTheProgram(t *testing.T) {
	cmd := asNobody(t, "wait")
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Wait()
	defer cmd.Process.Kill()
	lines := bufio.NewReader(out)
	if line, err := lines.ReadString('\n'); err != nil || line != "waits\n" {
		if strings.HasPrefix(line, "SKIPPED") {
			t.Skipf("%s, NOTHING WAS TESTED", strings.TrimSpace(line))
		}
		t.Fatalf("the program says %q, %v", line, err)
	}
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { // the pipe ends with the last process that holds it
		_, err := io.ReadAll(lines)
		ended <- err
	}()
	select {
	case err := <-ended:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(20 * time.Second):
		t.Error("a process lives on")
	}
}

// Each capability has evidence, for root and for others, and what this package's tests use is among those that work.
func TestProbe(t *testing.T) {
	out := finish(t, asNobody(t, "probe"))
	t.Log(out)
	for _, name := range []string{"root", "namespaces", "bridge"} {
		if !strings.Contains(out, name+"\ttrue\t") {
			t.Errorf("%s does not work without root:\n%s", name, out)
		}
	}
	for _, c := range rootless.Probe() {
		t.Logf("%s: %v: %s", c.Name, c.Works, c.Evidence)
		if c.Evidence == "" {
			t.Errorf("%s has no evidence", c.Name)
		}
	}
}
