//go:build linux

package plans

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/files"
	"github.com/meshkv/meshkv/internal/testutil/operator"
)

const (
	filesFeature = "files"
	filesAddress = configSpace + "/site"
	siteFile     = "site.conf"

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
		runHost: r.syncFiles,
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
	return dir
}

func readSite(dir string) (string, error) {
	text, err := os.ReadFile(filepath.Join(dir, siteFile))
	if errors.Is(err, fs.ErrNotExist) {
		return operator.Absent, nil
	}
	return string(text), err
}

// syncFiles calls the package behind "files sync", because a real check or reload would stop virtual time.
func (r *faultRun) syncFiles(ctx context.Context, h *host) {
	var restarts sync.WaitGroup
	defer restarts.Wait()
	source, _ := files.ParseAddress(filesAddress) // a valid constant
	err := files.Sync(ctx, files.SyncOptions{
		Source: source, Dir: h.dir, Logger: slog.New(slog.NewTextHandler(prefixWriter{"sync@" + h.node.name + " ", &r.log}, nil)),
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
		Reload: func(_ context.Context, dir string) error {
			text, err := readSite(dir)
			broken, slow := strings.Contains(text, string(operator.Broken)), strings.Contains(text, string(operator.Slow))
			h.site.setRunning(!broken && !slow)
			if slow {
				restarts.Go(func() {
					time.Sleep(restartTime)
					h.site.setRunning(true)
				})
			}
			return err
		},
	})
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
	} else {
		r.run(at, args...)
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
	return ""
}
