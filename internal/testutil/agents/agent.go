package agents

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// An Agent is a [Daemon] that runs "meshkv agent". [Cluster.Add] creates it with defaults,
// which the caller may change before any start. Start derives Args from the fields.
type Agent struct {
	Daemon
	Mesh, API string // listen addresses; by default, reserved ports on the loopback interface
	Data      string // data directory
	// Join lists the mesh addresses of its seeds. If it is nil, they are the first three
	// agents that were added before this one; in a secured cluster, the first three signers.
	Join []string
	// Signer gives the agent of a secured cluster the CA key. Other agents use a join token.
	// By default, the servers and the first agent are signers.
	Signer bool
	Flags  []string // additional flags

	cluster *Cluster
}

// Start starts a new process on the agent's data directory. It does not wait for the
// agent to become ready.
func (a *Agent) Start() error {
	a.setArgs()
	return a.Daemon.Start()
}

func (a *Agent) setArgs() {
	args := []string{"agent", "--name", a.Name, "--data-dir", a.Data, "--bind", a.Mesh, "--http", a.API}
	a.Args = slices.Concat(args, a.cluster.joinFlags(a), a.Flags)
}

// Socket returns the path of the agent's admin socket, which exists in a secured cluster.
func (a *Agent) Socket() string { return filepath.Join(a.Data, "meshkv.sock") }

// Addr returns an address at which a client has all permissions without an access token,
// in the syntax of --addr.
func (a *Agent) Addr() string {
	if a.cluster.Secured() {
		return "unix://" + a.Socket()
	}
	return "http://" + a.API
}

// Run runs a meshkv command against the agent at [Agent.Addr], in the agent's network
// namespace; see [Output].
func (a *Agent) Run(ctx context.Context, args ...string) (string, error) {
	return outputIn(exec.CommandContext(ctx, a.Binary, slices.Concat(args, []string{"--addr", a.Addr()})...), a.NetNS)
}

// Do sends an HTTP request to the agent at [Agent.Addr], and returns the body of the
// response. Any status other than 200 is an error. Do closes the connection, so that it
// causes no work while a benchmark measures an idle agent.
func (a *Agent) Do(ctx context.Context, method, path, body string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+a.API+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	client := http.Client{Transport: &http.Transport{DialContext: a.dial, DisableKeepAlives: true}}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, bytes.TrimSpace(text))
	}
	return text, err
}

// Get sends a GET request with [Agent.Do], and decodes the JSON response into answer.
func (a *Agent) Get(ctx context.Context, path string, answer any) error {
	text, err := a.Do(ctx, http.MethodGet, path, "")
	if err != nil {
		return err
	}
	return json.Unmarshal(text, answer)
}

func (a *Agent) dial(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	var d net.Dialer
	if a.cluster.Secured() {
		return d.DialContext(ctx, "unix", a.Socket())
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		var unlock func()
		unlock, err = lockThread(a.NetNS)
		defer unlock()
		if err == nil {
			conn, err = d.DialContext(ctx, network, addr)
		}
	}()
	<-done
	return conn, err
}

// Members returns the names of the members that the agent knows, by their status, such
// as "alive".
func (a *Agent) Members(ctx context.Context) (map[string][]string, error) {
	var answer struct {
		Members []struct{ Name, Status string }
	}
	err := a.Get(ctx, "/v1/members", &answer)
	names := make(map[string][]string)
	for _, m := range answer.Members {
		names[m.Status] = append(names[m.Status], m.Name)
	}
	return names, err
}

// Ready returns nil if the agent passes its readiness probe.
func (a *Agent) Ready(ctx context.Context) error {
	_, err := a.Do(ctx, http.MethodGet, "/readyz?verbose", "")
	return err
}

// AwaitReady waits until the agent is ready, and has a replica of each of the given
// eventual keyspaces that has completed its initial sync; see [CheckSynced].
func (a *Agent) AwaitReady(ctx context.Context, keyspaces ...string) error {
	return a.Await(ctx, Timeout, "readiness", func(ctx context.Context) error {
		if err := a.Ready(ctx); err != nil || len(keyspaces) == 0 {
			return err
		}
		status, err := a.Do(ctx, http.MethodGet, "/v1/status", "")
		if err != nil {
			return err
		}
		return CheckSynced(status, keyspaces...)
	})
}

// CheckSynced returns nil if status, a response to GET /v1/status, shows a replica of each
// keyspace that has completed its initial sync. Reads do not show that, because a joining
// replica forwards them. For versions before 0.3, it checks only that the replicas exist.
func CheckSynced(status []byte, keyspaces ...string) error {
	type replica struct {
		Name    string
		Joining bool
	}
	var node struct{ Keyspaces []replica }
	if err := json.Unmarshal(status, &node); err != nil {
		return err
	}
	for _, name := range keyspaces {
		if !slices.Contains(node.Keyspaces, replica{Name: name}) {
			return fmt.Errorf("keyspace %s has not completed its initial sync", name)
		}
	}
	return nil
}
