package main

import (
	"context"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/bench/peer/voter"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// A system describes one of the compared systems.
type system struct {
	name    string
	server  string                                // key of servers
	config  string                                // description of its settings, for the report
	start   func(*agents.Agent, voter.Spec) error // starts one server
	connect func(context.Context, *cluster) (store, error)
	secured bool // a secured meshkv cluster, whose servers need a CA
}

// servers lists the server binaries by the name that -bin uses for them. The sources
// are relative to bench/.
var servers = map[string]agents.BuildOptions{
	ours:     {Source: "..", Package: "./cmd/meshkv"},
	baseline: {}, // cannot be built; its path must be given with -bin
	"etcd":   {Source: "quorum", Package: "./etcd"},
	"nats":   {Source: "quorum", Package: "./nats"},
}

// baseline is the name of another build of meshkv, such as an earlier release.
const baseline = "baseline"

// ours is the name of meshkv in the report.
const ours = "meshkv"

var systems = []system{
	{
		name: ours, server: ours, start: startMeshkv, connect: connectMeshkv,
		config: "meshkv agent --server, else the defaults (election 500 ms); a strong keyspace with 3 voters; client.Dial, one client for each agent; locks with a session for each client",
	},
	{
		name: ours + "-secured", server: ours, start: startMeshkv, connect: connectMeshkv, secured: true,
		config: "the same as a secured cluster: TLS between the servers, and from the client, which has an access token",
	},
	{
		name: ours + "-etcd", server: ours, start: startEndpoint, connect: connectEtcd,
		config: "the same agents with --etcd, and the client of etcd",
	},
	{
		name: baseline, server: baseline, start: startMeshkv, connect: connectMeshkv,
		config: "another meshkv binary, as an open cluster, with the Go client of the working tree",
	},
	{
		name: "etcd", server: "etcd", start: startVoter, connect: connectEtcd,
		config: "etcd v3.7.3, embed's defaults (heartbeat 100 ms, election 1 s); clientv3, one client for each member; locks by its concurrency package, a session for each client",
	},
	{
		name: "etcd-secured", server: "etcd", connect: connectSecuredEtcd,
		start:  func(a *agents.Agent, s voter.Spec) error { s.TLS = true; return startVoter(a, s) },
		config: "the same with TLS between the members, and from the client, by certificates that the members make for themselves (`--auto-tls`, `--peer-auto-tls`)",
	},
	{
		name: "NATS", server: "nats", start: startVoter, connect: connectNATS,
		config: "nats-server v2.15.2, JetStream key-value buckets with 3 replicas and `sync_interval: always`; reads are those of the stream's leader, which asks no majority; it has no locks",
	},
}

// startVoter starts the server of another system, with the command line of package voter
// instead of an agent's.
func startVoter(a *agents.Agent, s voter.Spec) error {
	a.Args = s.Args()
	return a.Daemon.Start()
}

// selectSystems returns the named systems. Without names, it returns all systems for
// which a server can be built or is in bins.
func selectSystems(names []string, bins binaries) ([]*system, error) {
	var known []string
	var chosen []*system
	for i := range systems {
		s := &systems[i]
		known = append(known, s.name)
		available := s.server != baseline || bins[baseline] != ""
		switch named := slices.Contains(names, s.name); {
		case named && !available:
			return nil, fmt.Errorf("system %s has no binary; pass -bin %s=PATH", s.name, s.server)
		case named, len(names) == 0 && available:
			chosen = append(chosen, s)
		}
	}
	for _, name := range names {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("unknown system %q; use %s", name, strings.Join(known, ", "))
		}
	}
	return chosen, nil
}

// binaries maps the keys of servers to the paths of their binaries.
type binaries map[string]string

// set parses the value of a -bin flag.
func (b binaries) set(value string) error {
	name, path, ok := strings.Cut(value, "=")
	if _, known := servers[name]; !ok || !known {
		return fmt.Errorf("want NAME=PATH, where NAME is one of %s", strings.Join(slices.Sorted(maps.Keys(servers)), ", "))
	}
	path, err := exec.LookPath(path)
	b[name] = path
	return err
}

// build compiles the named server into dir, unless b already has a binary for it.
func (b binaries) build(ctx context.Context, name, dir string) (err error) {
	if b[name] != "" {
		return nil
	}
	b[name], err = agents.Build(ctx, dir, servers[name])
	return err
}
