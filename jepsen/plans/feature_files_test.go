//go:build linux

package plans

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/cli/files"
	"github.com/meshkv/meshkv/internal/cli/files/livedir"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/testutil/operator"
)

const (
	filesFeature = "files"
	filesAddress = configSpace + "/site"
	siteFile     = "site.conf"
	siteLink     = "site.link" // leads to siteFile

	// Both services are the server that reads siteFile. They differ in the interval of their check.
	siteService, rarelyCheckedService = "site", "site-rare"
	// restartTime is how long the server is down after it loads a file that contains operator.Slow.
	restartTime = 5 * time.Second
)

// pushes runs "files sync" on every host. Its one key is the contents of siteFile, which also
// decide the results of the check and the reload.
func (r *faultRun) pushes() *feature {
	return &feature{
		name: filesFeature, keyspace: configSpace, prefix: "~meshkv/files/site/", record: pushRecord, single: true,
		runHost: r.superviseSync, audit: r.auditFiles,
		put: func(ctx context.Context, n *managedNode, _, value string) error {
			return r.call(ctx, n, "files", "push", r.sourceDir(value), filesAddress, "--wait", "0")
		},
		get: func(_ context.Context, n *managedNode, _ string) (string, error) { return readSite(r.hosts[n].dir) },
	}
}

// sourceDir returns a directory to push.
func (r *faultRun) sourceDir(contents string) string {
	dir := filepath.Join(r.dir, contents)
	r.writeFile(filepath.Join(dir, siteFile), contents)
	if err := os.Chmod(filepath.Join(dir, siteFile), 0o600); err != nil {
		r.t.Error(err)
	}
	if err := os.Symlink(siteFile, filepath.Join(dir, siteLink)); err != nil && !errors.Is(err, fs.ErrExist) {
		r.t.Error(err)
	}
	return dir
}

func readSite(dir string) (string, error) {
	text, err := os.ReadFile(filepath.Join(dir, siteFile))
	if errors.Is(err, fs.ErrNotExist) {
		return operator.Absent, nil
	}
	return string(text), err
}

// superviseSync starts every other host with --copy, and changes a host over or stops it on request.
func (r *faultRun) superviseSync(ctx context.Context, h *host) {
	copies := h.node.number%2 == 0
	if err := os.Mkdir(h.dir, 0o700); err == nil && copies { // the mode permits a change to links
		r.writeFile(filepath.Join(h.dir, siteLink), "to be adopted")
	}
	for ctx.Err() == nil {
		running, stop := context.WithCancel(ctx)
		var process sync.WaitGroup
		process.Go(func() { r.syncFiles(running, h, copies) })
		var request shutdown
		select {
		case <-ctx.Done():
		case <-h.changeOver:
		case request = <-h.shutdowns:
		}
		stop()
		process.Wait()
		if request.stopped == nil {
			copies = !copies
			continue
		}
		request.stopped <- copies
		select {
		case <-ctx.Done():
		case <-request.booted:
		}
	}
}

// auditFiles checks that the status lists exactly the running hosts as online, each with the push that is on its disk.
func (r *faultRun) auditFiles(ctx context.Context) error {
	source, _ := files.ParseAddress(filesAddress) // a valid constant
	store, err := files.Open(ctx, r.nodes[0].conn, source, checkTimeout)
	if err != nil {
		return err
	}
	snap, err := store.Snapshot(ctx)
	if online, _ := plan.SplitOnline(snap.Hosts); err != nil || len(online) != len(r.nodes) {
		return cmp.Or(err, fmt.Errorf("the status has the hosts %v, want %v", online, r.nodes))
	}
	for _, n := range r.nodes {
		i := slices.IndexFunc(snap.Hosts, func(h plan.Host) bool { return h.Online && h.Name == n.name })
		if i < 0 {
			return fmt.Errorf("the status lacks %s: %+v", n, snap.Hosts)
		}
		text, err := readSite(r.hosts[n].dir)
		if err != nil {
			return err
		}
		report := snap.Hosts[i].Report
		if report.Copy && report.Live != "" {
			target, _ := os.Readlink(filepath.Join(r.hosts[n].dir, siteLink))
			if info, err := os.Lstat(filepath.Join(r.hosts[n].dir, siteFile)); err != nil || info.Mode() != 0o600 || target != siteFile {
				return wrongValue{fmt.Errorf("%s lacks the private file or its link: %v, %q", n, err, target)}
			}
		}
		live, retained := snap.Pushes.Find(report.Live)
		if report.Modified > 0 || (report.Live == "") != (text == operator.Absent) || retained && !slices.Equal(live.Index, siteIndex(text)) {
			return wrongValue{fmt.Errorf("%s has %q, but reports %+v", n, text, report)}
		}
	}
	return nil
}

// siteIndex returns the index of a push of sourceDir.
func siteIndex(contents string) []plan.Hash {
	chunks := make(plan.Chunks)
	data := chunks.Add([]byte(contents))
	return chunks.Add(plan.Index{Files: []plan.File{{Path: siteFile, Mode: 0o600, Chunks: data}, {Path: siteLink, Mode: 0o600, Chunks: data, Link: siteFile}}}.Encode())
}

// pushBad checks that a bad push does not pass its first stage. Without a fault, a host must have rejected it.
func (r *faultRun) pushBad(at *managedNode, args []string, contents string) {
	disturbed := r.disturbed(time.Now())
	res := r.run(at, args...)
	if !disturbed && len(r.nodes) > 1 && !strings.Contains(res.stderr, "it failed on") {
		r.failf(operator.OutOfScope, "files: no host has rejected the bad push %s: %s", contents, res.stderr)
	}
	var reached []string
	for n, h := range r.hosts {
		if _, ok := h.loaded.Load(contents); ok {
			reached = append(reached, n.name)
		}
	}
	if res.code == codeOK || len(reached) > 1 || strings.Contains(res.stderr, "stage 2") {
		r.failf(operator.OutOfScope, "files: the bad push %s has passed a stage, and reached %v: %s", contents, reached, res.stderr)
	}
}

// syncOptions returns the options of a host's "files sync", without a reload command.
func (r *faultRun) syncOptions(h *host, copies bool) files.SyncOptions {
	source, _ := files.ParseAddress(filesAddress) // a valid constant
	return files.SyncOptions{
		Source: source, Dir: h.dir, Logger: slog.New(slog.NewTextHandler(prefixWriter{"sync@" + h.node.name + " ", &r.log}, nil)),
		Disk: livedir.Options{Copy: copies, StateDir: h.dir + "-state"},
		Dial: func(ctx context.Context) (files.Node, error) {
			return client.Dial(ctx, h.addr, &client.DialOptions{DialTo: r.workstation.DialAPI})
		},
		Check: func(_ context.Context, dir string) error {
			text, err := readSite(dir)
			if strings.Contains(text, string(operator.Rejected)) {
				return errors.New("syntax error")
			}
			return err
		},
	}
}

// syncFiles calls the package behind "files sync", because a real check or reload would stop virtual time.
func (r *faultRun) syncFiles(ctx context.Context, h *host, copies bool) {
	var reloads atomic.Int64
	var restarts sync.WaitGroup
	defer restarts.Wait()
	o := r.syncOptions(h, copies)
	o.Reload = func(_ context.Context, dir string) error {
		text, err := readSite(dir)
		h.loaded.Store(text, true)
		if strings.Contains(text, string(operator.Unloadable)) {
			return errors.New("cannot bind")
		}
		broken, slow := strings.Contains(text, string(operator.Broken)), strings.Contains(text, string(operator.Slow))
		reload := reloads.Add(1)
		h.site.setRunning(!broken && !slow)
		if slow {
			restarts.Go(func() {
				time.Sleep(restartTime)
				if reloads.Load() == reload { // a later file may be broken
					h.site.setRunning(true)
				}
			})
		}
		return err
	}
	err := files.Sync(ctx, o)
	if ctx.Err() == nil {
		r.oracle.Report(operator.Violationf(operator.NoRecovery, "files: sync on %s has exited: %v", h.node, err))
	}
}

// push pushes files. Good ones must reach every host, and bad ones must stay on none.
func (r *faultRun) push(s operator.Step) (skipped string) {
	f, at := r.feature(filesFeature), r.operatorAt(s)
	w, watched, good := r.newWrite(f, at, staticKey), siteService, false
	switch {
	case s.Has(operator.Rejected):
		w.value += "-" + string(operator.Rejected)
	case s.Has(operator.Unloadable):
		w.value += "-" + string(operator.Unloadable)
	case s.Has(operator.Staged) && s.Has(operator.Broken):
		w.value += "-" + string(operator.Broken)
		if s.Has(operator.Slow) {
			watched = rarelyCheckedService
		}
	case s.Has(operator.Slow):
		w.value, good = w.value+"-"+string(operator.Slow), true
	default:
		good = true
	}
	if h := r.hosts[at]; h != nil && s.Has(operator.ChangeOver) {
		wait.Notify(h.changeOver)
		time.Sleep(restartTime + catchUpTime)
	}
	args := []string{"files", "push", r.sourceDir(w.value), filesAddress}
	if s.Has(operator.Staged) {
		args = append(args, "--stages", "1,100%", "--service", watched, "--healthy-for", "10s")
	}
	if s.Has(operator.Drained) {
		r.succeed(at, "service", "maintenance", siteService, "on")
	}
	f.inScope = true
	if good {
		r.succeed(at, args...)
		r.recordWrite(w)
	} else if s.Has(operator.Staged) {
		r.pushBad(at, args, w.value)
	} else {
		r.run(at, args...)
		if len(r.unverified) > 1 { // a host may have missed the last good push, and then differs until the next one
			fix := r.newWrite(f, at, staticKey)
			r.succeed(at, "files", "push", r.sourceDir(fix.value), filesAddress)
			r.recordWrite(fix)
		}
	}
	if s.Has(operator.Drained) {
		r.succeed(at, "service", "maintenance", siteService, "off")
	}
	return ""
}

// pushBack pushes twice, and returns to the files of the first push.
func (r *faultRun) pushBack(s operator.Step) (skipped string) {
	f, at := r.feature(filesFeature), r.operatorAt(s)
	first, second := r.newWrite(f, at, staticKey), r.newWrite(f, at, staticKey)
	for _, w := range []*write{first, second} {
		r.succeed(at, "files", "push", r.sourceDir(w.value), filesAddress)
		r.recordWrite(w)
		r.verifyUnlessFaulty()
	}
	r.succeed(at, "files", "rollback", filesAddress)
	r.recordWrite(first)
	f.inScope = true
	if s.Target%2 == 0 && r.verifyUnlessFaulty() {
		r.eraseFile(at, first.value)
	}
	return ""
}

// eraseFile pushes a secret beside the current contents, and erases it.
func (r *faultRun) eraseFile(at *managedNode, contents string) {
	const name = ".env"
	dir := r.sourceDir(contents)
	r.writeFile(filepath.Join(dir, name), "secret")
	r.succeed(at, "files", "push", dir, filesAddress)
	r.succeed(at, "files", "prune", filesAddress, "--keep", "2")
	r.succeed(at, "files", "erase", filesAddress, name)
	for n, h := range r.hosts {
		if _, err := os.Lstat(filepath.Join(h.dir, name)); err == nil {
			r.failf(operator.Incomplete, "files: %s still has the erased file", n)
		}
	}
}
