//go:build linux || darwin

package files

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/cli/files/livedir"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

var site = Address{"config", "site"}

// A tree maps paths to contents. The file "verdict" tells the emulated service how to
// behave: "fail check", "hang check", "fail later checks", "fail reload" or "break service".
type tree = map[string]string

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeTree(t *testing.T, files tree) string {
	dir := t.TempDir()
	for name, data := range files {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(data), 0o644))
	}
	return dir
}

// readTree returns the files that a program can read in dir.
func readTree(dir string) tree {
	files := make(tree)
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if data, err := os.ReadFile(filepath.Join(dir, e.Name())); err == nil {
			files[e.Name()] = string(data)
		} else if e.Name() != plan.StateDir {
			for name, data := range readTree(filepath.Join(dir, e.Name())) {
				files[e.Name()+"/"+name] = data
			}
		}
	}
	return files
}

// A fleet is a secured cluster whose server is dead. Its clients have exactly the permissions
// that docs/guide/files-from-ci.md grants.
type fleet struct {
	t *testing.T
	*nodetest.Cluster
	agents                          []*nodetest.Machine
	hosts                           []*host
	pushToken, syncToken, readToken string
	retention                       plan.Retention
	copies                          bool // new hosts use --copy
}

// runFleet calls test with agents that do not sync yet.
func runFleet(t *testing.T, agents int, test func(t *testing.T, f *fleet)) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		machines := c.Form(nodetest.Shape{Servers: 1, Agents: agents, Secured: true})
		f := &fleet{t: t, Cluster: c, agents: machines[1:]}
		admin := machines[0].Client(&client.DialOptions{AccessToken: machines[0].AdminToken()})
		token := func(name string, read, write []string) string {
			access, err := admin.ChangeAccess(t.Context(), name, client.AccessChange{Read: read, Write: write, Token: true})
			must(t, err)
			return access.Token
		}
		const prefix = "config/~meshkv/files/site/"
		f.pushToken = token("push", []string{prefix, "_services/web/"}, []string{prefix + "pushes/", prefix + "chunks/"})
		f.syncToken = token("sync", []string{prefix, "_services/web/"}, []string{prefix + "hosts/", prefix + "chunks/"})
		f.readToken = token("read", []string{prefix}, nil)
		admin.Close()
		nodetest.Settle(2 * time.Second)
		machines[0].Crash()
		defer func() {
			for _, h := range f.hosts {
				h.kill()
			}
		}()
		test(t, f)
	})
}

// runLayouts calls runFleet once for each layout.
func runLayouts(t *testing.T, agents int, test func(t *testing.T, f *fleet)) {
	for _, layout := range []string{"links", "copies"} {
		t.Run(layout, func(t *testing.T) {
			runFleet(t, agents, func(t *testing.T, f *fleet) {
				f.copies = layout == "copies"
				test(t, f)
			})
		})
	}
}

// status returns a line for each host, with its name, condition and detail.
func (f *fleet) status() (text string) {
	snap, err := f.store(f.agents[0]).Snapshot(f.t.Context())
	must(f.t, err)
	for _, h := range snap.Hosts {
		condition, detail := h.Describe(snap.Pushes, time.Now())
		text += fmt.Sprintln(h.Name, condition, detail)
	}
	return text
}

func (f *fleet) wantStatus(pattern string) {
	f.t.Helper()
	if got := f.status(); !regexp.MustCompile(pattern).MatchString(got) {
		f.t.Errorf("got the status %q, want %q", got, pattern)
	}
}

func (f *fleet) dial(ctx context.Context, m *nodetest.Machine, token string) (*client.Client, error) {
	return client.Dial(ctx, m.Host.Addr(7951), &client.DialOptions{AccessToken: token, DialTo: m.Host.DialTCP})
}

// A host runs sync, and emulates the service "web", which reads the files when it is reloaded.
type host struct {
	*nodetest.Machine
	f             *fleet
	dir, stateDir string
	copies        bool
	metrics       Metrics
	down          atomic.Bool  // every reload fails
	crashIn       atomic.Int64 // if positive, sync dies after this many steps on the disk
	failReload    atomic.Bool  // the next reload fails
	onStep        func()
	kill          func()
	exited        chan struct{}

	mu     sync.Mutex // protects the fields below
	loaded []tree     // what each successful reload has read
}

func (f *fleet) addHosts(machines ...*nodetest.Machine) {
	for _, m := range machines {
		h := &host{Machine: m, f: f, dir: f.t.TempDir(), stateDir: f.t.TempDir(), copies: f.copies, onStep: func() {}}
		f.hosts = append(f.hosts, h)
		h.start()
	}
	nodetest.Settle(3 * time.Second)
}

func (h *host) start() {
	h.Disk.Mount(h.dir)
	h.Disk.Mount(h.stateDir)
	ctx, cancel := context.WithCancel(context.Background())
	exited := make(chan struct{})
	h.exited, h.kill = exited, func() {
		h.crashIn.Store(1)
		cancel()
		<-exited
	}
	h.crashIn.Store(0)
	go func() {
		defer close(exited)
		defer cancel()
		if err := Sync(ctx, h.syncOptions()); err != nil {
			h.f.t.Error(err)
		}
	}()
}

func (h *host) syncOptions() SyncOptions {
	return SyncOptions{
		Source: site, Dir: h.dir, Check: h.check, Reload: h.reload, Metrics: &h.metrics,
		Logger: slog.New(slog.NewTextHandler(h.f.t.Output(), nil)).With("host", h.Name()),
		Dial: func(ctx context.Context) (Node, error) {
			c, err := h.f.dial(ctx, h.Machine, h.f.syncToken)
			if err != nil {
				return nil, err
			}
			return c, nil
		},
		Disk: livedir.Options{Copy: h.copies, StateDir: h.stateDir, BeforeStep: func() {
			if h.onStep(); h.crashIn.Add(-1) == 0 {
				runtime.Goexit()
			}
		}},
	}
}

// syncAtBoot runs "sync --once" without a reload command. It waits while the node has no peer.
func (h *host) syncAtBoot() error {
	o := h.syncOptions()
	o.Once, o.Reload, o.Disk.BeforeStep = true, nil, nil
	return Sync(h.f.t.Context(), o)
}

func (h *host) check(ctx context.Context, dir string) error {
	if readTree(h.dir)["verdict"] == "fail later checks" {
		return errors.New("syntax error in the live files")
	}
	switch readTree(dir)["verdict"] {
	case "fail check":
		return errors.New("syntax error")
	case "hang check":
		wait.Sleep(ctx, 30*time.Second)
		return errors.New("timed out")
	}
	return nil
}

func (h *host) reload(_ context.Context, dir string) error {
	time.Sleep(50 * time.Millisecond)
	files := readTree(dir)
	if files["verdict"] == "fail reload" || h.failReload.Swap(false) || h.down.Load() {
		return errors.New("cannot bind")
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.loaded = append(h.loaded, files)
	return nil
}

// serving returns the files that the service has loaded last.
func (h *host) serving() tree {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.loaded) == 0 {
		return nil
	}
	return h.loaded[len(h.loaded)-1]
}

// everLoaded returns the hosts whose service has loaded the files at any time.
func (f *fleet) everLoaded(files tree) (names []string) {
	for _, h := range f.hosts {
		h.mu.Lock()
		for _, l := range h.loaded {
			if maps.Equal(l, files) {
				names = append(names, h.Name())
				break
			}
		}
		h.mu.Unlock()
	}
	return names
}

// registerServices gives every host the service "web", whose check runs once a second.
func (f *fleet) registerServices() {
	ctx := f.t.Context()
	for _, h := range f.hosts {
		services := h.Node.Services()
		must(f.t, services.Register(ctx, client.Service{Name: "web", Checks: []client.HealthCheck{{TTL: time.Hour, Status: client.CheckPassing}}}, nil))
		go func() {
			for ; ctx.Err() == nil; wait.Sleep(ctx, time.Second) {
				status, output := client.CheckPassing, ""
				if h.serving()["verdict"] == "break service" {
					status, output = client.CheckCritical, "502 Bad Gateway"
				}
				_ = services.UpdateCheck(ctx, "service:web", status, output) // fails once the node has stopped
			}
		}()
	}
}

type pushOptions struct {
	Service          string
	Wait, HealthyFor time.Duration
	MinHosts         int
	IfChanged        bool
}

// A pushJob is one run of "meshkv files push".
type pushJob struct {
	client *client.Client
	cancel context.CancelFunc
	done   chan struct{}
	Result
	err error
}

func (f *fleet) startPush(m *nodetest.Machine, files tree, stages string, o pushOptions) *pushJob {
	content, err := ReadDir(writeTree(f.t, files))
	must(f.t, err)
	var parsed []plan.Stage
	if stages != "" {
		parsed, err = plan.ParseStages(stages)
		must(f.t, err)
	}
	publish := PublishOptions{Wait: cmp.Or(o.Wait, 20*time.Second), HealthyFor: o.HealthyFor, Retention: f.retention, Progress: func(line string) { f.t.Log(line) }}
	ctx, cancel := context.WithCancel(f.t.Context())
	j := &pushJob{cancel: cancel, done: make(chan struct{})}
	j.client, err = f.dial(ctx, m, f.pushToken)
	must(f.t, err)
	go func() {
		defer close(j.done)
		defer j.client.Close()
		store, err := Open(ctx, j.client, site, 10*time.Second)
		var draft *Draft
		if err == nil {
			draft, err = store.Prepare(ctx, content, DraftOptions{Stages: parsed, Service: o.Service, MinHosts: o.MinHosts, IfChanged: o.IfChanged})
		}
		if j.err = err; err == nil {
			j.Result, j.err = store.Publish(ctx, draft, publish)
		}
	}()
	return j
}

func (j *pushJob) wait() error {
	<-j.done
	return j.err
}

// kill closes the connection first, so that the pusher cannot withdraw its push.
func (j *pushJob) kill() {
	j.client.Close()
	j.cancel()
	<-j.done
}

// push makes a plain push that must succeed.
func (f *fleet) push(m *nodetest.Machine, files tree) Result {
	f.t.Helper()
	j := f.startPush(m, files, "", pushOptions{})
	must(f.t, j.wait())
	return j.Result
}

func (f *fleet) store(m *nodetest.Machine) *Store {
	s, err := Open(f.t.Context(), m.Node, site, 10*time.Second)
	must(f.t, err)
	return s
}

// await waits until the hosts have the files, and their services have loaded them.
func (f *fleet) await(files tree, hosts ...*host) {
	f.t.Helper()
	nodetest.AwaitNil(f.t, func() error {
		for _, h := range hosts {
			if got := readTree(h.dir); !maps.Equal(got, files) || !maps.Equal(h.serving(), files) {
				return fmt.Errorf("%s has %.40q and serves %.40q, want %.40q", h.Name(), got, h.serving(), files)
			}
		}
		return nil
	})
}

func wantError(t *testing.T, err error, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Fatalf("got %v, want %q", err, part)
		}
	}
}
