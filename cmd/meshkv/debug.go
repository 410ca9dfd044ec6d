package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node"
)

func (a *app) debugCommand() *cobra.Command {
	var out string
	cmd := &cobra.Command{
		Use:   "debug [--out FILE]",
		Short: "Pack what helps to find a fault into one archive, without secrets",
		Long: "Pack what all nodes say into one archive: findings of doctor, status, metrics, settings, the end of the logs, stacks and\n" +
			"profiles. It has no value of a key, no token and no private key. Settings, logs, metrics and profiles take admin on all\n" +
			"keyspaces; what is missing is listed in missing.txt. When it is interrupted, it keeps what it has.",
		Args: exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error { return a.debug(cmd.Context(), out) },
	}
	cmd.Flags().StringVar(&out, "out", "", "the archive, a .tar.gz (default: meshkv-debug-TIME.tar.gz)")
	return a.patientFlags(cmd, time.Minute, "stop asking after this long, and keep what there is; 0 never stops")
}

func (a *app) debug(ctx context.Context, out string) error {
	now := time.Now()
	if out == "" {
		out = "meshkv-debug-" + now.UTC().Format("20060102-150405") + ".tar.gz"
	}
	f, err := os.OpenFile(out, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, os.ErrExist) {
		return usagef("--out %s exists: choose another name, or remove it", out)
	}
	if err != nil {
		return err
	}
	defer f.Close()
	p := newArchive(f, strings.TrimSuffix(path.Base(out), ".tar.gz"), now)
	a.pack(ctx, p)
	files, err := p.close()
	if err == nil {
		err = f.Close()
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", out, err)
	}
	missing := ""
	if len(p.missing) > 0 {
		missing = fmt.Sprintf("; %d are missing, as missing.txt says", len(p.missing))
	}
	if err := a.printDone(map[string]any{"file": out, "files": files, "missing": len(p.missing)}, out,
		fmt.Sprintf("%s has %s%s", out, counted(files, "file"), missing)); err != nil {
		return err
	}
	return context.Cause(ctx) // of an interruption, after which there may be less
}

// pack asks all nodes, for the cheapest things first.
func (a *app) pack(ctx context.Context, p *archive) {
	asking, cancel := a.deadline(ctx)
	defer cancel()
	p.add("version.txt", []byte(node.Version()+"\n"), nil)
	e, err := a.examine(asking)
	p.miss("the cluster", err)
	e.here = examineMachine(e, a.nodeHere(e), "", a.dataDir)
	p.addJSON("findings.json", append([]finding{}, diagnose(e)...))
	members := []client.Member{}
	for i := range e.nodes {
		n := &e.nodes[i]
		members = append(members, n.Member)
		if n.err != nil {
			p.miss(n.Name+"/status.json", n.err)
			continue
		}
		for j := range n.status.Keyspaces {
			k := &n.status.Keyspaces[j]
			for d := range k.Divergences {
				k.Divergences[d].Keys = nil // they may say anything
			}
		}
		p.addJSON(n.Name+"/status.json", n.status)
	}
	p.addJSON("members.json", members)
	journal, err := a.sys.journal(asking)
	p.add("journal.txt", journal, err)
	for _, round := range [][][2]string{ // what is asked for, and the file
		{{client.InspectSettings, "settings.toml"}, {client.InspectLog, "log.txt"}, {client.InspectMetrics, "metrics.txt"}, {client.InspectGoroutines, "goroutines.txt"}},
		{{"heap", "heap.pprof"}, {client.InspectCPU, "cpu.pprof"}},
	} {
		var working sync.WaitGroup
		slots := make(chan struct{}, maxAsked)
		for i := range e.nodes {
			if n := &e.nodes[i]; n.err == nil {
				working.Go(func() {
					slots <- struct{}{}
					defer func() { <-slots }()
					a.inspect(asking, p, n, round)
				})
			}
		}
		working.Wait()
	}
}

// inspectFor bounds the time that a node may take for one file.
const inspectFor = 10 * time.Second

func (a *app) inspect(ctx context.Context, p *archive, n *examined, files [][2]string) {
	c, err := a.connectMember(ctx, n.Member)
	if err != nil {
		p.miss(n.Name, err)
		return
	}
	defer c.Close()
	for _, file := range files {
		asking, cancel := context.WithTimeout(ctx, inspectFor)
		text, err := c.(inspector).Inspect(asking, file[0])
		cancel()
		p.add(n.Name+"/"+file[1], text, err)
	}
}

// An archive is a tar file that can be read as far as it has come. Safe for concurrent use.
type archive struct {
	dir  string
	made time.Time

	mu      sync.Mutex // protects the fields below
	gz      *gzip.Writer
	tar     *tar.Writer
	files   int
	missing []string
	err     error // of writing; nothing more is written after it
}

func newArchive(f *os.File, dir string, now time.Time) *archive {
	gz := gzip.NewWriter(f)
	return &archive{dir: dir, made: now, gz: gz, tar: tar.NewWriter(gz)}
}

// add takes a file, or the reason why there is none.
func (p *archive) add(name string, text []byte, err error) {
	if err != nil {
		p.miss(name, err)
		return
	}
	if strings.HasSuffix(name, ".txt") || strings.HasSuffix(name, ".json") || strings.HasSuffix(name, ".toml") {
		text = withoutSecrets(text)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.write(name, text)
}

// write is add with mu held.
func (p *archive) write(name string, text []byte) {
	if p.err != nil {
		return
	}
	p.err = p.tar.WriteHeader(&tar.Header{Name: path.Join(p.dir, name), Mode: 0o600, Size: int64(len(text)), ModTime: p.made})
	if p.err == nil {
		_, p.err = p.tar.Write(text)
	}
	if p.err = errors.Join(p.err, p.tar.Flush(), p.gz.Flush()); p.err == nil { // what is here is safe, however this ends
		p.files++
	}
}

func (p *archive) addJSON(name string, v any) {
	var b bytes.Buffer
	err := writeJSON(&b, v)
	p.add(name, b.Bytes(), err)
}

// miss notes that something is not there.
func (p *archive) miss(name string, err error) {
	if err == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.missing = append(p.missing, name+": "+oneLine(err.Error()))
}

// close ends the archive, and says how many files it has.
func (p *archive) close() (files int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.missing) > 0 {
		p.write("missing.txt", withoutSecrets([]byte(strings.Join(p.missing, "\n")+"\n")))
	}
	return p.files, errors.Join(p.err, p.tar.Close(), p.gz.Close())
}
