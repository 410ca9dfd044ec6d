//go:build integration

package commands

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/meshkv/meshkv/internal/cli/agent"
)

// An agent survives SIGHUP, which reloads its configuration, and a closed stderr.
// SIGTERM stops it gracefully.
func TestAgentSurvivesSIGHUPAndSIGPIPE(t *testing.T) {
	t.Parallel()
	config := writeFile(t, `log-level = "info"`)
	a := startAgentProcess(t, "host-1", "--config", config)
	if err := os.WriteFile(config, []byte(`log-level = "debug"`), 0o600); err != nil {
		t.Fatal(err)
	}
	a.signal(syscall.SIGHUP)
	a.stderr.await(t, "log_level=DEBUG")
	if r := a.stopWith(syscall.SIGTERM); r.code != codeOK {
		t.Errorf("code %d", r.code)
	}

	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	r.Close()
	defer w.Close()
	cmd := agentProgram(t, "host-2", "", "--durability", "memory")
	cmd.Stderr = w
	if r := startAgentProgram(t, cmd).stopWith(syscall.SIGTERM); r.code != codeOK {
		t.Errorf("without a reader: %v", cmd.ProcessState)
	}
}

// With --durability fsync, an acknowledged put survives kill -9.
func TestKilledAgentKeepsDurablePuts(t *testing.T) {
	t.Parallel()
	a := startAgentProcess(t, "host-1", "--durability", "fsync")
	must(t, "put", "net/a", "1", "--addr", a.API)
	if r := a.stopWith(syscall.SIGKILL); r.code != -1 {
		t.Errorf("kill -9: code %d", r.code)
	}
	a = startAgentProgram(t, agentProgram(t, "host-1", a.dir, "--durability", "fsync"))
	if got := must(t, "get", "net/a", "--addr", a.API); got != "1\n" {
		t.Errorf("got %q", got)
	}
}

// main connects a command to the streams, signals and exit code of its process.
func TestCommandAsProcess(t *testing.T) {
	t.Parallel()
	if r := finish(t, program(t, "get", "net/a", "--frob")); r.code != codeUsage || r.stdout != "" || strings.Count(r.stderr, "\n") != 1 {
		t.Errorf("unknown flag: got %+v", r)
	}
	a := startAgentProcess(t, "host-1")
	put := program(t, "put", "net/bin", "-", "--addr", a.API)
	put.Stdin = strings.NewReader("\x00\xff\n")
	if r := finish(t, put); r.code != codeOK {
		t.Fatalf("put from stdin: %+v", r)
	}
	if r := finish(t, program(t, "get", "net/bin", "-o", "raw", "--addr", a.API)); r.stdout != "\x00\xff\n" {
		t.Errorf("raw get: %+v", r)
	}
	watch := startProcess(t, program(t, "watch", "net", "--addr", a.API))
	watch.stdout.await(t, "synced")
	if r := watch.stopWith(syscall.SIGINT); r.code != codeInterrupted {
		t.Errorf("watch after SIGINT: %+v, want code %d", r, codeInterrupted)
	}
}

// Only its owner can open the socket of a secured agent. The agent replaces the
// socket that a killed process left behind, and removes it when it stops.
func TestSocketOfSecuredAgent(t *testing.T) {
	t.Parallel()
	a := startAgentProcess(t, "host-1", "--init", "--durability", "fsync")
	path := filepath.Join(a.dir, agent.SocketFile)
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the socket: %v, %v", info, err)
	}
	must(t, "put", "net/a", "1", "--addr", a.socket())
	a.stopWith(syscall.SIGKILL)

	a = startAgentProgram(t, agentProgram(t, "host-1", a.dir))
	if link := must(t, "ui", "-o", "raw", "--addr", a.socket()); !strings.HasPrefix(link, "http://"+a.API+"/ui/#code=") {
		t.Errorf("ui: got %q", link)
	}
	if r := newCommand(t, "get", "net/a").withEnv(map[string]string{dataDirEnv: a.dir}).run(); r.stdout != "1\n" {
		t.Errorf("get at the socket in the data directory: got %+v", r)
	}
	if r := a.stopWith(syscall.SIGTERM); r.code != codeOK {
		t.Errorf("SIGTERM: code %d", r.code)
	}
	if _, err := os.Stat(path); err == nil {
		t.Error("the socket still exists after a graceful stop")
	}
}

// A debug archive has a CPU profile and the output of journalctl. Neither the
// archive nor the stack dump of a crashing agent contains a token or a private key.
func TestDiagnosticsOfAgentProcess(t *testing.T) {
	t.Parallel()
	one := startAgentProcess(t, "host-1", "--init", "--log-level", "debug")
	join := strings.TrimSpace(must(t, "join-token", "--server", "-o", "raw", "--addr", one.socket()))
	two := startAgentProcess(t, "host-2", "--join", join, "--log-level", "debug")
	poll(t, "host-1 sees host-2", func() bool { return strings.Contains(must(t, "members", "--addr", one.socket()), "host-2") })
	access := must(t, "token", "web", "--read", "net", "-o", "raw", "--addr", one.socket())
	newCommand(t, "status", "--addr", "https://"+one.API).withEnv(map[string]string{accessTokenEnv: access}).must()
	rotation := must(t, "ca", "rotate", "--addr", one.socket())

	bin := t.TempDir()
	if err := os.WriteFile(filepath.Join(bin, "journalctl"), []byte("#!/bin/sh\necho \"$@\" "+join+"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "all.tar.gz")
	debug := program(t, "debug", "--out", path, "--addr", one.socket())
	debug.Env = append(debug.Env, "PATH="+bin)
	if r := finish(t, debug); r.code != codeOK {
		t.Fatalf("debug: %+v", r)
	}
	texts := unpackArchive(t, path)
	if !strings.Contains(texts["journal.txt"], "--unit meshkv") || texts["host-1/cpu.pprof"] == "" || texts["host-2/cpu.pprof"] == "" {
		t.Errorf("the archive lacks the journal or a CPU profile:\n%s", texts["missing.txt"])
	}
	for _, a := range []*agentProcess{one, two} {
		dump := a.stopWith(syscall.SIGABRT).stderr
		if !strings.Contains(dump, "goroutine ") {
			t.Errorf("%s printed no stacks when it crashed", a.Name)
		}
		texts["crash output"] = dump
		checkNoSecrets(t, texts, a.dir, join, access, rotation)
	}
}
