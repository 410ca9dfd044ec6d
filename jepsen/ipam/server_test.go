//go:build integration

package ipam

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/freeport"
	"github.com/meshkv/meshkv/node"
)

// runAsServer is the environment variable that makes the test binary run as a server.
// Its arguments are then the name, data directory, mesh address, API address and seeds.
const runAsServer = "MESHKV_TEST_IPAM_SERVER"

// waitTimeout bounds every wait. Only a failing test reaches it.
const waitTimeout = 50 * time.Second

var serverNames = []string{"s1", "s2", "s3"}

func TestMain(m *testing.M) {
	if os.Getenv(runAsServer) == "" {
		os.Exit(m.Run())
	}
	if err := serve(os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// serve runs a server until SIGTERM. It prints the mesh and API addresses once the
// server has started.
func serve(name, dir, bind, api, join string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	c := node.Config{
		Name: name, DataDir: dir, Bind: bind, HTTP: api, Server: true, BootstrapServers: serverNames,
		Logger: slog.New(slog.NewTextHandler(os.Stderr, nil)),
	}
	if join != "" {
		c.Join = strings.Split(join, ",")
	}
	n, err := node.Start(ctx, c)
	if err != nil {
		return err
	}
	fmt.Println(n.MeshAddr(), n.APIAddr())
	select {
	case <-ctx.Done():
	case <-n.Done():
		return n.Err()
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	return n.Stop(ctx)
}

// A server is a child process that keeps its addresses and data directory across
// restarts.
type server struct {
	name, dir, bind, api string
	join                 []string
	cmd                  *exec.Cmd
	log                  *logBuffer
}

// start starts the process and waits until it prints its addresses.
func (s *server) start(t *testing.T) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(self, s.name, s.dir, s.bind, s.api, strings.Join(s.join, ","))
	cmd.Env = []string{runAsServer + "=1", "GORACE=halt_on_error=1"}
	cmd.Stderr = s.log
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	s.cmd = cmd
	timer := time.AfterFunc(waitTimeout, func() { cmd.Process.Kill() })
	defer timer.Stop()
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatalf("%s did not start: %v", s.name, err)
	}
	if _, err := fmt.Sscan(line, &s.bind, &s.api); err != nil {
		t.Fatalf("%s printed %q: %v", s.name, line, err)
	}
}

// kill sends SIGKILL to the process and verifies that it had not exited for another
// reason.
func (s *server) kill(t *testing.T) {
	t.Helper()
	if err := s.cmd.Process.Kill(); err != nil {
		t.Fatalf("kill %s: %v", s.name, err)
	}
	s.cmd.Wait() // the exit status is checked below
	if st, ok := s.cmd.ProcessState.Sys().(syscall.WaitStatus); !ok || st.Signal() != syscall.SIGKILL {
		t.Fatalf("%s was not killed: %v", s.name, s.cmd.ProcessState)
	}
}

// startServers starts three servers, which are killed when the test ends.
func startServers(t *testing.T) []*server {
	t.Helper()
	var servers []*server
	for _, name := range serverNames {
		addrs, err := freeport.Addrs(2) // another process could take an ephemeral port while the server is down
		if err != nil {
			t.Fatal(err)
		}
		s := &server{name: name, dir: t.TempDir(), bind: addrs[0], api: addrs[1], log: &logBuffer{}}
		for _, o := range servers {
			s.join = append(s.join, o.bind)
		}
		t.Cleanup(func() {
			if s.cmd != nil {
				s.cmd.Process.Kill() // fails only if the process has already exited
				s.cmd.Wait()
			}
			if t.Failed() {
				t.Logf("log of %s:\n%s", s.name, s.log)
			}
		})
		s.start(t)
		servers = append(servers, s)
	}
	for i, s := range servers { // a restarted server rejoins through the other two
		s.join = []string{servers[(i+1)%3].bind, servers[(i+2)%3].bind}
	}
	return servers
}

// A logBuffer keeps the last 32 KiB of a server's output.
type logBuffer struct {
	mu  sync.Mutex // protects buf
	buf []byte
}

func (l *logBuffer) Write(b []byte) (int, error) {
	const limit = 32 << 10
	l.mu.Lock()
	defer l.mu.Unlock()
	l.buf = append(l.buf, b...)
	if over := len(l.buf) - limit; over > 0 {
		l.buf = bytes.Clone(l.buf[over:])
	}
	return len(b), nil
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(l.buf)
}
