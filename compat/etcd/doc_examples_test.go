//go:build integration

package etcd

import (
	"context"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/isolate"
)

// needsIsolation skips the test unless it runs in its own network namespace. Use it for
// programs that phone home and examples with fixed ports.
func needsIsolation(t *testing.T) {
	t.Helper()
	if !isolate.Inside() {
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

// shell runs commands from the docs. For a real etcd or Redis, "meshkv put" is redefined
// to use that server's own CLI.
func (c *cluster) shell(t *testing.T, commands string) {
	t.Helper()
	switch c.name {
	case "etcd":
		commands = `meshkv() { etcdctl put "${2#etcd/}" "$3"; }` + "\n" + commands
	case "redis":
		commands = `meshkv() { redis-cli set "${2#redis/}" "$3"; }` + "\n" + commands
	}
	cmd := exec.CommandContext(testContext(t), "bash", "-euc", commands)
	cmd.Env = append(os.Environ(), "MESHKV_ADDR="+c.api)
	cmd.WaitDelay = time.Second
	if out, err := agents.Output(cmd); err != nil {
		t.Fatalf("%s\n%v\n%s", commands, err, out)
	}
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
