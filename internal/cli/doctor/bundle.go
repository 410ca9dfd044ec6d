package doctor

import (
	"context"
	"io"
	"os/exec"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/fanout"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/node"
)

// BundleOptions configure [WriteBundle].
type BundleOptions struct {
	// Dialer connects to the cluster. After its Timeout, collection stops and the
	// bundle keeps what it has.
	Dialer *remote.Dialer
	// Name is the top-level directory in the archive.
	Name string
	// DefaultDataDir is the data directory to test if no node responds.
	DefaultDataDir string
	// Match selects the nodes whose settings, logs, metrics and profiles are collected.
	// Default: all nodes.
	Match func(client.Member) bool
	// Journal returns the service's recent log. Default: [ReadJournal].
	Journal func(context.Context) ([]byte, error)
}

// BundleStats summarize a debug bundle.
type BundleStats struct {
	Files   int // number of files in the archive
	Missing int // number of items that could not be collected, as listed in missing.txt
}

// WriteBundle collects diagnostics from all nodes, and writes them to w as a gzipped
// tar archive without values, tokens or private keys. It returns an error only if
// writing fails. If ctx is canceled, it finishes the archive with what it has.
func WriteBundle(ctx context.Context, w io.Writer, o BundleOptions) (BundleStats, error) {
	if o.Journal == nil {
		o.Journal = ReadJournal
	}
	p := newArchive(w, o.Name, time.Now())
	collectBundle(ctx, p, o)
	files, err := p.close()
	return BundleStats{Files: files, Missing: len(p.missing)}, err
}

// ReadJournal returns the end of the meshkv service's systemd journal, which is
// available even when the node is down.
func ReadJournal(ctx context.Context) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	return exec.CommandContext(ctx, "journalctl", "--unit", "meshkv", "--lines", "5000", "--no-pager", "--quiet").Output()
}

// collectBundle queries all nodes and adds the results to p, the cheapest items first.
func collectBundle(ctx context.Context, p *archive, o BundleOptions) {
	queryCtx, cancel := o.Dialer.WithTimeout(ctx)
	defer cancel()
	p.add("version.txt", []byte(node.Version()+"\n"), nil)
	e, err := Collect(queryCtx, o.Dialer)
	p.addMissing("the cluster", err)
	e.machine = examineMachine(e, e.localNode(o.Dialer.Addr), "", o.DefaultDataDir)
	problems := Diagnose(e)
	p.addJSON("findings.json", e.Findings(problems))
	members := []client.Member{}
	for i := range e.Nodes {
		n := &e.Nodes[i]
		members = append(members, n.Member)
		if n.Err != nil {
			p.addMissing(n.Name+"/status.json", n.Err)
			continue
		}
		for j := range n.NodeStatus.Keyspaces {
			k := &n.NodeStatus.Keyspaces[j]
			for d := range k.Divergences {
				k.Divergences[d].Keys = nil // keys may be sensitive
			}
		}
		p.addJSON(n.Name+"/status.json", n.NodeStatus)
	}
	p.addJSON("members.json", members)
	journal, err := o.Journal(queryCtx)
	p.add("journal.txt", journal, err)
	nodes := e.inspectionOrder(problems, o.Match)
	for _, round := range [][][2]string{ // each pair is {item to request from the node, file name in the archive}
		{{client.InspectSettings, "settings.toml"}, {client.InspectLog, "log.txt"}, {client.InspectMetrics, "metrics.txt"}, {client.InspectGoroutines, "goroutines.txt"}},
		{{"heap", "heap.pprof"}, {client.InspectCPU, "cpu.pprof"}},
	} {
		wg := fanout.New(remote.MaxConcurrentQueries)
		for _, n := range nodes {
			wg.Go(func() { inspect(queryCtx, o.Dialer, p, n, round) })
		}
		wg.Wait()
	}
}

// inspectionOrder returns the responding nodes that match. A large cluster may not finish
// before the timeout, so servers come first, and then the nodes that have problems.
func (e *Survey) inspectionOrder(problems []problem.Problem, match func(client.Member) bool) []*Node {
	priority := make(map[string]int)
	for _, p := range problems {
		for _, name := range p.Nodes {
			priority[name] = 1
		}
	}
	nodes := slices.DeleteFunc(e.responding(), func(n *Node) bool { return match != nil && !match(n.Member) })
	for _, n := range nodes {
		if slices.Contains(n.Roles, "server") {
			priority[n.Name] = 2
		}
	}
	slices.SortStableFunc(nodes, func(a, b *Node) int { return priority[b.Name] - priority[a.Name] })
	return nodes
}

// inspectTimeout limits how long a node may take to return one file.
const inspectTimeout = 10 * time.Second

// inspect fetches the given files from node n, and adds them to p.
func inspect(ctx context.Context, d *remote.Dialer, p *archive, n *Node, files [][2]string) {
	c, err := d.ConnectMember(ctx, n.Member)
	if err != nil {
		p.addMissing(n.Name, err)
		return
	}
	defer c.Close()
	for _, file := range files {
		queryCtx, cancel := context.WithTimeout(ctx, inspectTimeout)
		text, err := c.(remote.Inspector).Inspect(queryCtx, file[0])
		cancel()
		p.add(n.Name+"/"+file[1], text, err)
	}
}
