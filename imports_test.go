package meshkv_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/gosource"
)

const module = "github.com/meshkv/meshkv"

// A pkg is a package as reported by "go list". Imports of its tests are not included.
type pkg struct {
	ImportPath string
	Imports    []string // direct imports
	Deps       []string // transitive imports
	Export     string   // the compiled archive, with the flag -export
	ForTest    string   // the package for whose tests this one is compiled again, with the flag -test
}

// layers is the architecture, from top to bottom. A package may import only packages that
// match its own pattern, or a pattern in a lower row. Patterns in one row are therefore
// independent of each other. If several patterns match a package, the longest applies.
// docs/design/overview.md describes the layers.
var layers = [][]string{
	{"/", "/docs", "/packaging/helm", "/jepsen...", "/compat..."},
	{"/examples..."},
	{"/node/clustertest"},
	{"/internal/testutil..."},
	{"/cmd...", "/etcd", "/redis"},
	{"/internal/cli..."},
	{"/internal/containernet..."},
	{"/internal/endpoint..."},
	{"/node"},
	{"/node/internal..."},
	{"/node/api", "/node/strong...", "/node/holdings"},
	// The one exception to the directory tree: these rules are shared by the router and
	// by released APIs that work without a router.
	{"/node/internal/missing", "/node/internal/strongwrite"},
	{"/internal/services...", "/internal/backup...", "/internal/scratch", "/internal/startup"},
	{"/internal/format..."},
	{"/keyspace...", "/ui"},
	{"/consensus...", "/gossip...", "/internal/fingerprint"},
	{"/storage...", "/client..."},
	{"/trust..."},
	{"/internal/model..."},
	{"/internal/base..."},
	{"/crdt..."},
	{"/internal/reversal"},
}

// place returns the row and the pattern of a package in layers. The pattern is empty if the
// package has no place.
func place(path string) (row int, pattern string) {
	for i, patterns := range layers {
		for _, p := range patterns {
			if matches(p, path) && len(p) > len(pattern) {
				row, pattern = i, p
			}
		}
	}
	return row, pattern
}

// layerViolations describes how p departs from layers.
func layerViolations(p pkg) (found []string) {
	row, pattern := place(p.ImportPath)
	if pattern == "" {
		return []string{p.ImportPath + " has no place in layers"}
	}
	for _, to := range p.Imports {
		if toRow, toPattern := place(to); toPattern != "" && toPattern != pattern && toRow <= row {
			found = append(found, p.ImportPath+" imports "+to+", which is not in a lower layer")
		}
	}
	return found
}

func TestImportsGoDown(t *testing.T) {
	unused := make(map[string]bool)
	for _, pattern := range slices.Concat(layers...) {
		unused[pattern] = true
	}
	for _, p := range listPackages(t, "./...") {
		for _, violation := range layerViolations(p) {
			t.Error(violation)
		}
		_, pattern := place(p.ImportPath)
		delete(unused, pattern)
	}
	for pattern := range unused {
		t.Errorf("no package matches %s: update layers", pattern)
	}
}

func TestLayersDetectViolations(t *testing.T) {
	for _, c := range []struct {
		name, from, to string
		want           int
	}{
		{"down", "/node", "/client", 0},
		{"within a directory", "/gossip/mesh", "/gossip/overlay", 0},
		{"up", "/client", "/node", 1},
		{"up within node", "/node/api", "/node/internal/route", 1},
		{"sideways", "/consensus/host", "/gossip", 1},
		{"no place", "/internal/new", "/crdt", 1},
	} {
		p := pkg{ImportPath: module + c.from, Imports: []string{module + c.to}}
		if got := layerViolations(p); len(got) != c.want {
			t.Errorf("%s: got %q, want %d violations", c.name, got, c.want)
		}
	}
}

// A rule forbids dependencies that layers would allow. The packages that a rule applies
// to may import each other.
type rule struct {
	name   string
	of     []string // the packages that the rule applies to
	exempt []string // exceptions to of
	not    []string // forbidden dependencies
	except []string // exceptions to not
	direct bool     // check only direct imports
}

// cores are the deterministic state machines, which do no I/O.
var cores = []string{"/consensus/machine", "/crdt", "/gossip", "/gossip/internal/dotset", "/gossip/internal/outbox", "/gossip/internal/rounds", "/gossip/internal/summary", "/gossip/overlay", "/gossip/reconcile", "/gossip/mesh/internal/liveness", "/gossip/mesh/internal/paths", "/gossip/mesh/internal/relays", "/gossip/mesh/internal/gateways", "/consensus/placement", "/consensus/bridge", "/consensus/keeper", "/node/holdings", "/internal/model/program", "/internal/cli/files/plan", "/internal/base/linediff", "/internal/model/revert", "/internal/reversal", "/internal/model/undo", "/internal/model/managed", "/internal/model/reservation"}

// effects are the standard packages for I/O, concurrency and nondeterminism, which a
// core must not import.
var effects = []string{"context", "crypto/rand", "io/fs...", "log...", "net...", "os...", "runtime...", "sync...", "syscall..."}

var rules = []rule{
	{name: "crdt is pure", of: []string{"/crdt"}, not: append([]string{"time", "math/rand..."}, effects...), direct: true},
	{name: "cores are pure", of: cores[1:], not: effects, except: []string{"net/netip"}, direct: true},
	{name: "the strong state machine is pure, except for synchronizing readers", of: cores[:1], not: effects, except: []string{"sync", "sync/atomic"}, direct: true},
	{name: "cores import no driver", of: cores, not: []string{"/..."}, except: append([]string{"/internal/base/backoff", "/internal/base/coldsort", "/internal/model/cellblock", "/internal/base/container/fifo", "/internal/base/pulse", "/internal/base/container/slots"}, cores...)},
	{name: "replication and storage do not depend on the API", of: []string{"/gossip...", "/consensus...", "/storage..."}, not: []string{"/client..."}},
	{name: "gossip does not depend on storage", of: []string{"/gossip..."}, not: []string{"/storage..."}},
	{name: "trust depends only on crdt", of: []string{"/trust", "/trust/join"}, not: []string{"/..."}, except: []string{"/crdt", "/internal/reversal"}},
	{name: "the vault depends only on trust and file helpers", of: []string{"/trust/vault"}, not: []string{"/..."}, except: []string{"/crdt", "/internal/reversal", "/trust", "/trust/join", "/internal/base/durable", "/internal/base/failpoint", "/internal/base/iomutex"}},
	{name: "a node and its clients need no library of an endpoint or of the container network", of: []string{"/node...", "/client..."}, not: []string{"google.golang.org/grpc...", "go.etcd.io/etcd...", "github.com/tidwall/redcon", "github.com/yuin/gopher-lua", "github.com/hashicorp/hcl...", "github.com/vishvananda/netlink..."}},
	{name: "the product needs no etcd client", of: []string{"/cmd...", "/etcd"}, not: []string{"go.etcd.io/etcd/client..."}},
	{name: "the product needs no test code", of: []string{"/cmd...", "/etcd", "/redis"}, not: []string{"/gossip/sim...", "/storage/storagetest...", "/client/clienttest...", "pgregory.net/rapid"}},
	{name: "only the adapter imports serf and memberlist", of: []string{"/..."}, exempt: []string{"/gossip/mesh/internal/swim"}, not: []string{"github.com/hashicorp/serf...", "github.com/hashicorp/memberlist..."}, direct: true},
	// The daemon's settings are a pflag.FlagSet, which its configuration file sets too.
	{name: "only commands import pflag", of: []string{"/..."}, exempt: []string{"/cmd...", "/internal/cli/commands", "/internal/cli/agent", "/internal/cli/listflag", "/internal/cli/helptext"}, not: []string{"github.com/spf13/pflag..."}, direct: true},
	{name: "only commands depend on cobra", of: []string{"/..."}, exempt: []string{"/cmd...", "/internal/cli/commands", "/internal/cli/helptext"}, not: []string{"github.com/spf13/cobra..."}},
	// Only direct imports are checked, because hashicorp/raft itself imports testing.
	{name: "the product does not import testing", of: []string{"/..."}, exempt: []string{"/internal/testutil...", "/jepsen...", "/compat...", "/storage/storagetest", "/client/clienttest", "/node/clustertest"}, not: []string{"testing..."}, direct: true},
}

// matches reports whether the import path matches pattern. A pattern is a path within this
// module ("/crdt") or any other import path ("net"). A trailing "..." also matches all
// packages below that path.
func matches(pattern, path string) bool {
	if strings.HasPrefix(pattern, "/") {
		pattern = strings.TrimSuffix(module+pattern, "/")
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
	pkgs := listPackages(t, "./...")
	for _, r := range rules {
		t.Run(r.name, func(t *testing.T) {
			found, seen := r.violations(pkgs)
			if seen == 0 {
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

// If a package has tests of its internals, go test compiles a second copy of every package
// that lies between it and the imports of its other tests.
func TestTestsRecompileFewPackages(t *testing.T) {
	const limit = 5
	copies := make(map[string][]string)
	for _, p := range listPackages(t, "-test", "-deps", "-tags=integration", "./...") {
		path, _, _ := strings.Cut(p.ImportPath, " ")
		if p.ForTest != "" && strings.TrimSuffix(path, "_test") != p.ForTest {
			copies[p.ForTest] = append(copies[p.ForTest], path)
		}
	}
	for tested, paths := range copies {
		if len(paths) > limit {
			t.Errorf("the tests of %s recompile %d packages, but may recompile %d; move its cluster tests to a directory of their own:\n%s",
				tested, len(paths), limit, strings.Join(paths, "\n"))
		}
	}
}

// listPackages runs "go list" with args. It needs no network, because all
// dependencies were downloaded to build the tests.
func listPackages(t *testing.T, args ...string) []pkg {
	t.Helper()
	out := gosource.List(t, append([]string{"-e", "-json=ImportPath,Imports,Deps,Export,ForTest"}, args...)...)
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
