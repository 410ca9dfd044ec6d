package meshkv_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"strings"
	"testing"
)

const module = "github.com/meshkv/meshkv"

// A pkg is a package as reported by "go list". Imports of its tests are not included.
type pkg struct {
	ImportPath string
	Imports    []string // direct imports
	Deps       []string // transitive imports
}

// A rule forbids some packages to depend on others. A pattern is a path within this
// module ("/crdt") or any other import path ("net"). A trailing "..." also matches all
// packages below that path. The packages that a rule applies to may import each other.
type rule struct {
	name      string
	of        []string // the packages that the rule applies to
	exempt    []string // exceptions to of
	not       []string // forbidden dependencies
	except    []string // exceptions to not
	direct    bool     // check only direct imports
	mustMatch bool     // fail if no package matches of, for example after a rename
}

// cores are the deterministic state machines, which do no I/O.
var cores = []string{"/consensus/machine", "/crdt", "/gossip", "/gossip/overlay", "/gossip/reconcile", "/consensus/placement", "/consensus/bridge", "/consensus/keeper", "/node/holdings", "/internal/model/program"}

// effects are the standard packages for I/O, concurrency and nondeterminism, which a
// core must not import.
var effects = []string{"context", "crypto/rand", "io/fs...", "log...", "net...", "os...", "runtime...", "sync...", "syscall..."}

var rules = []rule{
	{name: "crdt depends on no other meshkv package", of: []string{"/crdt"}, not: []string{"/..."}, mustMatch: true},
	{name: "crdt is pure", of: []string{"/crdt"}, not: append([]string{"time", "math/rand..."}, effects...), direct: true, mustMatch: true},
	{name: "cores are pure", of: cores[1:], not: effects, direct: true},
	{name: "the strong state machine is pure, except for synchronizing readers", of: cores[:1], not: effects, except: []string{"sync", "sync/atomic"}, direct: true},
	{name: "cores import no driver", of: cores, not: []string{"/..."}, except: append([]string{"/internal/base/backoff", "/internal/model/cellblock", "/internal/base/container/fifo", "/internal/base/pulse", "/internal/base/container/slots"}, cores...)},
	{name: "gossip does not depend on storage, APIs or consensus", of: []string{"/gossip..."}, not: []string{"/storage...", "/consensus...", "/client...", "/keyspace...", "/node..."}},
	{name: "consensus does not depend on gossip", of: []string{"/consensus..."}, not: []string{"/gossip...", "/client...", "/node..."}},
	{name: "storage makes no protocol decisions", of: []string{"/storage..."}, not: []string{"/gossip...", "/consensus...", "/client...", "/node..."}},
	{name: "trust depends only on crdt", of: []string{"/trust", "/trust/join"}, not: []string{"/..."}, except: []string{"/crdt"}, mustMatch: true},
	{name: "the vault depends only on trust and file helpers", of: []string{"/trust/vault"}, not: []string{"/..."}, except: []string{"/crdt", "/trust", "/trust/join", "/internal/base/durable", "/internal/base/failpoint"}, mustMatch: true},
	{name: "client does not depend on the node", of: []string{"/client..."}, not: []string{"/node...", "/gossip...", "/storage...", "/consensus...", "/keyspace..."}, mustMatch: true},
	{name: "lower layers do not depend on the node or the CLI", of: []string{"/crdt...", "/gossip...", "/consensus...", "/storage...", "/keyspace...", "/client..."}, not: []string{"/node...", "/cmd..."}},
	{name: "a node and its clients need no gRPC", of: []string{"/node...", "/client..."}, not: []string{"google.golang.org/grpc...", "go.etcd.io/etcd..."}},
	{name: "the product needs no etcd client", of: []string{"/cmd...", "/etcd"}, not: []string{"go.etcd.io/etcd/client..."}, mustMatch: true},
	{name: "the product needs no test code", of: []string{"/cmd...", "/node", "/node/api...", "/keyspace...", "/storage", "/gossip", "/gossip/mesh...", "/crdt", "/client"}, not: []string{"/jepsen...", "/examples...", "/bench...", "/gossip/sim...", "/storage/storagetest...", "/client/clienttest...", "/internal/testutil/strongtest...", "/internal/testutil/tcptest...", "pgregory.net/rapid"}},
	{name: "a node and its clients need no Redis protocol and no Lua", of: []string{"/node...", "/client..."}, not: []string{"github.com/tidwall/redcon", "github.com/yuin/gopher-lua", "/redis..."}, mustMatch: true},
	{name: "a node and its clients need no Consul protocol", of: []string{"/node...", "/client..."}, not: []string{"/internal/endpoint/consul"}, mustMatch: true},
	{name: "a node and its clients need no DNS server and no container network", of: []string{"/node...", "/client..."}, not: []string{"/internal/endpoint/dns...", "/internal/containernet...", "github.com/vishvananda/netlink..."}, mustMatch: true},
	{name: "the parts of the node do not depend on package node", of: []string{"/node/internal..."}, not: []string{"/node"}, mustMatch: true},
	// The daemon's settings are a pflag.FlagSet, which its configuration file sets too.
	{name: "only commands import pflag", of: []string{"/..."}, exempt: []string{"/cmd...", "/internal/cli/agent"}, not: []string{"github.com/spf13/pflag..."}, direct: true},
	{name: "only commands depend on cobra", of: []string{"/..."}, exempt: []string{"/cmd..."}, not: []string{"github.com/spf13/cobra..."}},
	// Only direct imports are checked, because hashicorp/raft itself imports testing.
	{name: "the product does not import testing", of: []string{"/cmd...", "/internal/cli/agent", "/internal/cli/transfer", "/internal/cli/doctor", "/internal/cli/demo", "/internal/cli/supervisor", "/node...", "/keyspace...", "/storage", "/gossip", "/gossip/mesh...", "/crdt", "/client", "/consensus..."}, not: []string{"testing..."}, direct: true},
	{name: "the packages behind the CLI do not depend on it", of: []string{"/internal/cli/agent", "/internal/cli/transfer", "/internal/cli/doctor", "/internal/cli/demo", "/internal/cli/supervisor"}, not: []string{"/cmd...", "github.com/spf13/cobra..."}, mustMatch: true},
}

// matches reports whether the import path matches pattern.
func matches(pattern, path string) bool {
	if strings.HasPrefix(pattern, "/") {
		pattern = module + pattern
	}
	if base, all := strings.CutSuffix(pattern, "..."); all {
		base = strings.TrimSuffix(base, "/")
		return path == base || strings.HasPrefix(path, base+"/")
	}
	return path == pattern
}

func matchesAny(patterns []string, path string) bool {
	for _, p := range patterns {
		if matches(p, path) {
			return true
		}
	}
	return false
}

// violations returns the dependencies that break r, as "from -> to", and the number of
// packages that r applies to.
func (r rule) violations(pkgs []pkg) (found []string, seen int) {
	for _, p := range pkgs {
		if !matchesAny(r.of, p.ImportPath) || matchesAny(r.exempt, p.ImportPath) {
			continue
		}
		seen++
		reached := p.Deps
		if r.direct {
			reached = p.Imports
		}
		for _, to := range reached {
			if to != p.ImportPath && matchesAny(r.not, to) && !matchesAny(r.except, to) && !matchesAny(r.of, to) {
				found = append(found, p.ImportPath+" -> "+to)
			}
		}
	}
	return found, seen
}

func TestImportRules(t *testing.T) {
	pkgs := listPackages(t)
	for _, r := range rules {
		t.Run(r.name, func(t *testing.T) {
			found, seen := r.violations(pkgs)
			if r.mustMatch && seen == 0 {
				t.Errorf("no package matches %v: update the rule", r.of)
			}
			for _, f := range found {
				t.Error(f)
			}
		})
	}
}

// TestRulesDetectViolations checks that each rule rejects each dependency that it forbids.
func TestRulesDetectViolations(t *testing.T) {
	concrete := func(pattern string) string {
		if strings.HasPrefix(pattern, "/") {
			pattern = module + pattern
		}
		if base, all := strings.CutSuffix(pattern, "..."); all {
			return strings.TrimSuffix(base, "/") + "/below"
		}
		return pattern
	}
	for _, r := range rules {
		for _, of := range r.of {
			for _, not := range r.not {
				bad := pkg{ImportPath: concrete(of), Imports: []string{concrete(not)}, Deps: []string{concrete(not)}}
				if found, _ := r.violations([]pkg{bad}); len(found) != 1 {
					t.Errorf("rule %q does not detect %s importing %s", r.name, bad.ImportPath, bad.Imports[0])
				}
			}
		}
	}
}

// listPackages lists the module's packages. It needs no network, because all
// dependencies were downloaded to build the tests.
func listPackages(t *testing.T) []pkg {
	t.Helper()
	cmd := exec.Command("go", "list", "-e", "-json=ImportPath,Imports,Deps", "./...")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, stderr.Bytes())
	}
	var pkgs []pkg
	dec := json.NewDecoder(bytes.NewReader(out))
	for {
		var p pkg
		err := dec.Decode(&p)
		if errors.Is(err, io.EOF) {
			return pkgs
		}
		if err != nil {
			t.Fatalf("go list: %v", err)
		}
		pkgs = append(pkgs, p)
	}
}
