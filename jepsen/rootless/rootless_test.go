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

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/jepsen/cuts"
	"github.com/meshkv/meshkv/jepsen/rootless"
	"github.com/meshkv/meshkv/jepsen/segment"
	"github.com/meshkv/meshkv/jepsen/tapswitch"
)

// envTask is the environment variable that makes the test binary call Enter and run the
// named task instead of the tests.
const envTask = "MESHKV_ROOTLESS_TEST"

func TestMain(m *testing.M) {
	work, ok := map[string]func() error{"network": network, "wait": waitForever, "probe": probe}[os.Getenv(envTask)]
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
	os.Exit(42) // a distinctive code, to verify that the parent passes it on
}

// network partitions two hosts, then delays their frames, and verifies both faults.
func network() error {
	s, err := segment.New("mkvnoroot", 2)
	if s != nil { // must be closed even after an error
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
	deliver := func(text string) error {
		if _, err := a.WriteToUDPAddrPort([]byte(text), s.Hosts[1].At(7000)); err != nil {
			return err
		}
		b.SetReadDeadline(time.Now().Add(10 * time.Second))
		got := make([]byte, 100)
		n, err := b.Read(got)
		if err == nil && string(got[:n]) != text {
			err = fmt.Errorf("received %q, want %q", got[:n], text)
		}
		return err
	}
	if err := deliver("before"); err != nil {
		return err
	}
	cut, err := cuts.Inject(s.Switch, cuts.Fault{Name: "cut", Pairs: cuts.BothWays([]string{"n1"}, []string{"n2"})})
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
	if err := deliver("after"); err != nil {
		return err
	}
	sw, err := tapswitch.Open(s.Switch, s.Names(), 1)
	if err != nil {
		return err
	}
	slow, forward := tapswitch.Effects{Latency: 20 * time.Millisecond}, []cuts.Pair{{From: "n1", To: "n2"}}
	if err := errors.Join(sw.Set(forward, slow), deliver("late"), slow.Proves(sw.Counts(forward)), sw.Close()); err != nil {
		return err
	}
	fmt.Println("partitioned, delayed and healed;", rootless.Probe()[0].Evidence)
	return s.Close()
}

// waitForever starts a child process the way the harnesses do, prints "waits", and
// blocks.
func waitForever() error {
	sleeper := exec.Command("sleep", "600")
	sleeper.Stdout = os.Stdout
	if _, err := agents.Start(sleeper, ""); err != nil {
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

// unprivilegedCommand returns a command that runs the named task in this test binary as
// a user other than root.
func unprivilegedCommand(t *testing.T, what string) *exec.Cmd {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	credential := (*syscall.Credential)(nil)
	if os.Geteuid() == 0 {
		// Other users cannot read go test's build directory, so copy the binary.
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
	cmd.Env = append(os.Environ(), envTask+"="+what)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: credential, Pdeathsig: syscall.SIGKILL}
	return cmd
}

// runTask runs cmd and returns its output. It skips the test if the kernel does not
// allow unprivileged user namespaces.
func runTask(t *testing.T, cmd *exec.Cmd) string {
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

// An unprivileged user can create hosts and partition them, without leaving namespaces
// on the real host.
func TestNetworkWithoutRoot(t *testing.T) {
	if _, err := exec.LookPath("nft"); err != nil {
		t.Skip("SKIPPED, NOTHING WAS TESTED: nft is not installed (package nftables)")
	}
	before, err := netlab.Namespaces("mkvnoroot")
	if err != nil {
		t.Fatal(err)
	}
	if out := runTask(t, unprivilegedCommand(t, "network")); !strings.Contains(out, "is root in a user namespace") {
		t.Errorf("unexpected output %q", out)
	}
	if after, err := netlab.Namespaces("mkvnoroot"); err != nil || len(after) != len(before) {
		t.Errorf("namespaces on the host: got %v, want %v as before: %v", after, before, err)
	}
}

// Killing the process that the user started also kills its descendants in the new
// namespaces.
func TestKilledWithTheProgram(t *testing.T) {
	cmd := unprivilegedCommand(t, "wait")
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
		t.Fatalf("unexpected output %q, %v", line, err)
	}
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { // EOF arrives when the last process that holds the pipe has exited
		_, err := io.ReadAll(lines)
		ended <- err
	}()
	select {
	case err := <-ended:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(20 * time.Second):
		t.Error("a descendant process survived")
	}
}

// The capabilities that these tests need work without root, and every capability
// reports evidence.
func TestProbe(t *testing.T) {
	out := runTask(t, unprivilegedCommand(t, "probe"))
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
