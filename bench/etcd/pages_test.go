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

// needs skips a test of programs that are not there. They come from conda-forge, as in .ci/tools.
func needs(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("SKIPPED, NOT TESTED: there is no %s", name)
		}
	}
}

// needsOwnNetwork skips a test of a program that calls its makers, or of an example with fixed ports.
func needsOwnNetwork(t *testing.T) {
	t.Helper()
	if os.Getenv(ownNetwork) == "" {
		t.Skip("SKIPPED, NOT TESTED: this machine gives no network of its own")
	}
}

// example is the block of a page that contains a text.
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

// shell runs an example of a page, and returns what it prints. `meshkv put` writes to the original by a client of its own.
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

// at has a server answer at the address that examples name, until the test ends.
func at(t *testing.T, addr, server string) {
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

// run has a program work until the test ends. What it said is shown if the test fails.
func run(t *testing.T, dir, name string, args ...string) {
	t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	var said bytes.Buffer
	cmd.Stdout, cmd.Stderr = &said, &said
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
		if t.Failed() {
			t.Logf("%s said:\n%s", name, said.String())
		}
	})
}

// eventually asks until the answer is right.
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
