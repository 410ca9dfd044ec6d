package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/bench/peer/voter"
)

// A system describes one of the compared systems.
type system struct {
	name    string
	server  string // key of servers
	config  string // description of its settings, for the report
	args    func(voter.Spec) []string
	connect func(context.Context, []voter.Spec) (store, error)
	secured bool // a secured meshkv cluster, whose servers need a CA
}

// A server is the source code of a server binary.
type server struct {
	module string // directory of its Go module, relative to bench/
	pkg    string // main package, relative to module
}

// servers lists the server binaries by the name that -bin uses for them.
var servers = map[string]server{
	ours:     {"..", "./cmd/meshkv"},
	baseline: {}, // cannot be built; its path must be given with -bin
	"etcd":   {"quorum", "./etcd"},
	"nats":   {"quorum", "./nats"},
}

// baseline is the name of another build of meshkv, such as an earlier release.
const baseline = "baseline"

// ours is the name of meshkv in the report.
const ours = "meshkv"

var systems = []system{
	{
		name: ours, server: ours, args: meshkvArgs, connect: connectMeshkv,
		config: "meshkv agent --server, else the defaults (election 500 ms); a strong keyspace with 3 voters; client.Dial, one client for each agent; locks with a session for each client",
	},
	{
		name: ours + "-secured", server: ours, args: meshkvArgs, connect: connectSecured, secured: true,
		config: "the same as a secured cluster: TLS between the servers, and from the client, which has an access token",
	},
	{
		name: ours + "-etcd", server: ours, args: endpointArgs, connect: connectEtcd,
		config: "the same agents with --etcd, and the client of etcd",
	},
	{
		name: baseline, server: baseline, args: meshkvArgs, connect: connectMeshkv,
		config: "another meshkv binary, as an open cluster, with the Go client of the working tree",
	},
	{
		name: "etcd", server: "etcd", args: voter.Spec.Args, connect: connectEtcd,
		config: "etcd v3.7.3, embed's defaults (heartbeat 100 ms, election 1 s); clientv3, one client for each member; locks by its concurrency package, a session for each client",
	},
	{
		name: "etcd-secured", server: "etcd", connect: connectSecuredEtcd,
		args:   func(s voter.Spec) []string { s.TLS = true; return s.Args() },
		config: "the same with TLS between the members, and from the client, by certificates that the members make for themselves (`--auto-tls`, `--peer-auto-tls`)",
	},
	{
		name: "NATS", server: "nats", args: voter.Spec.Args, connect: connectNATS,
		config: "nats-server v2.15.2, JetStream key-value buckets with 3 replicas and `sync_interval: always`; reads are those of the stream's leader, which asks no majority; it has no locks",
	},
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
func (b binaries) build(ctx context.Context, name, dir string) error {
	if b[name] != "" {
		return nil
	}
	bin := filepath.Join(dir, "bin-"+name)
	cmd := exec.CommandContext(ctx, "go", "build", "-o", bin, servers[name].pkg)
	cmd.Dir = servers[name].module
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("build %s: %w", name, err)
	}
	b[name] = bin
	return nil
}
