//go:build integration

package etcd

import (
	"bytes"
	"context"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// needs skips the test unless the named programs are installed. .ci/tools installs
// them.
func needs(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("SKIPPED, NOT TESTED: %s is not installed", name)
		}
	}
}

// needsIsolation skips the test unless it runs in its own network namespace. Use it for
// programs that phone home and examples with fixed ports.
func needsIsolation(t *testing.T) {
	t.Helper()
	if os.Getenv(isolatedEnv) == "" {
		t.Skip("SKIPPED, NOT TESTED: cannot create a network namespace on this machine")
	}
}

// example returns the first fenced code block of a page in docs/ that contains the
// given text.
func example(t *testing.T, page, contains string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../docs", page))
	if err != nil {
		t.Fatal(err)
	}
	for i, block := range strings.Split("\n"+string(text), "\n```") {
		if i%2 == 1 && strings.Contains(block, contains) {
			_, block, _ = strings.Cut(block, "\n")
			return block + "\n"
		}
	}
	t.Fatalf("docs/%s has no example with %s", page, contains)
	return ""
}

// shell runs commands from the docs and returns their output. For a real etcd or Redis,
// "meshkv put" is redefined to use that server's own CLI.
func (c *cluster) shell(t *testing.T, commands string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	switch c.name {
	case "etcd":
		commands = `meshkv() { etcdctl put "${2#etcd/}" "$3"; }` + "\n" + commands
	case "redis":
		commands = `meshkv() { redis-cli set "${2#redis/}" "$3"; }` + "\n" + commands
	}
	cmd := exec.CommandContext(ctx, "bash", "-euc", commands)
	cmd.Env = append(os.Environ(), "MESHKV_ADDR="+c.api)
	cmd.WaitDelay = time.Second
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s\n%v\n%s%s", commands, err, out, stderr.Bytes())
	}
	return string(out)
}

// proxy forwards connections from addr, a fixed address used in the docs, to server
// until the test ends.
func proxy(t *testing.T, addr, server string) {
	t.Helper()
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	all.Go(func() {
		for {
			from, err := ln.Accept()
			if err != nil {
				return
			}
			all.Go(func() {
				defer from.Close()
				to, err := net.Dial("tcp", server)
				if err != nil {
					return
				}
				defer to.Close()
				defer context.AfterFunc(ctx, func() { from.Close(); to.Close() })()
				all.Go(func() { io.Copy(to, from); to.Close() })
				io.Copy(from, to)
			})
		}
	})
	t.Cleanup(func() {
		cancel()
		ln.Close()
		all.Wait()
	})
}

// run runs a program in the background until the test ends. Its output is logged if the
// test fails.
func run(t *testing.T, dir, name string, args ...string) {
	t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
		if t.Failed() {
			t.Logf("%s said:\n%s", name, output.String())
		}
	})
}

// eventually calls ask until it returns want, and fails the test after 30 seconds.
func eventually(t *testing.T, what, want string, ask func(ctx context.Context) string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	for {
		got := ask(ctx)
		if got == want {
			return
		}
		select {
		case <-ctx.Done():
			t.Fatalf("%s: got %q, want %q", what, got, want)
		case <-time.After(50 * time.Millisecond):
		}
	}
}
