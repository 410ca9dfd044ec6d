//go:build linux && integration

package hosttest

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/isolate"
)

const binaryEnv = "MESH_HOSTTEST_BINARY"

func TestMain(m *testing.M) {
	isolate.Main(isolate.Options{PIDs: true, Prepare: func(dir string) error {
		binary, err := agents.Binary(context.Background(), dir)
		return errors.Join(err, os.Chmod(dir, 0o755), os.Setenv(binaryEnv, binary))
	}}, func(string) int {
		syscall.Umask(0o022)
		return m.Run()
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A site is an agent, and a working directory that every user can enter. Pushes come from its subdirectory src.
type site struct {
	t     *testing.T
	dir   string
	agent *agents.Agent
}

func newSite(t *testing.T, programs ...string) *site {
	for _, name := range programs {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("SKIPPED, NOT TESTED: %s is missing; .ci/tools installs it", name)
		}
	}
	c := agents.NewForTest(t, agents.Options{Binary: os.Getenv(binaryEnv), Agents: 1})
	must(t, c.Start(t.Context()))
	s := &site{t, t.TempDir(), c.Agents[0]}
	s.sh("chmod 755 . .. && mkdir src live state")
	return s
}

func requireRoot(t *testing.T) {
	if isolate.OuterUID() != "0" {
		t.Skip("SKIPPED, NOT TESTED: only root can act as other users")
	}
}

func (s *site) sh(script string) string {
	s.t.Helper()
	cmd := exec.CommandContext(s.t.Context(), "/bin/sh", "-ec", script)
	cmd.Dir = s.dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		s.t.Fatalf("%s: %v: %s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

func (s *site) write(name, text string) {
	must(s.t, os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o644))
}

func (s *site) start(args ...string) *agents.Daemon {
	d := &agents.Daemon{Name: filepath.Base(args[0]), Binary: args[0], Args: args[1:], Log: filepath.Join(s.t.TempDir(), "log")}
	d.StartForTest(s.t)
	return d
}

// sync starts "files sync --copy" behind a wrapper command, which may be empty.
func (s *site) sync(wrapper, host, dir string, flags ...string) *agents.Daemon {
	d := s.start(slices.Concat(strings.Fields(wrapper), []string{
		s.agent.Binary, "files", "sync", "deploy/site", dir, "--copy", "--host", host, "--copy-state", s.dir + "/state", "--addr", s.agent.Addr(),
	}, flags)...)
	s.await(`"host":"`+host+`","push":"","state":"ok"`, func() (string, error) {
		return s.agent.Run(s.t.Context(), "files", "status", "deploy/site", "-o", "json")
	})
	return d
}

func (s *site) push(flags ...string) error {
	_, err := s.agent.Run(s.t.Context(), append([]string{"files", "push", s.dir + "/src", "deploy/site", "--min-hosts", "1"}, flags...)...)
	return err
}

func (s *site) await(want string, read func() (string, error)) {
	s.t.Helper()
	must(s.t, agents.Await(s.t.Context(), agents.Timeout, want, func(context.Context) error {
		got, err := read()
		if err == nil && !strings.Contains(got, want) {
			err = fmt.Errorf("got %q", got)
		}
		return err
	}))
}

// get returns a function that fetches a URL. The subject of a server's certificate precedes the body.
func get(url string) func() (string, error) {
	c := http.Client{Timeout: agents.Timeout, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	return func() (text string, _ error) {
		resp, err := c.Get(url)
		if err != nil {
			return "", err
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return "", errors.New(resp.Status)
		}
		if resp.TLS != nil {
			text = resp.TLS.PeerCertificates[0].Subject.String()
		}
		body, err := io.ReadAll(resp.Body)
		return text + string(body), err
	}
}

// repeat calls check until the test ends, and requires every call to succeed.
func (s *site) repeat(what string, check func() error) {
	var loop sync.WaitGroup
	s.t.Cleanup(loop.Wait)
	loop.Go(func() {
		n := 0
		for ; wait.Sleep(s.t.Context(), time.Millisecond) == nil; n++ {
			if err := check(); err != nil {
				s.t.Errorf("%s: %v", what, err)
				return
			}
		}
		s.t.Logf("%d %s", n, what)
	})
}
