//go:build linux

package plans

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/cli/files"
	"github.com/meshkv/meshkv/internal/testutil/operator"
)

// A shutdown is a request to stop "files sync" on a host until booted is closed.
type shutdown struct {
	stopped chan bool // receives whether the host uses --copy
	booted  chan struct{}
}

// reboot pushes files, and reboots one host or all. A host that boots runs "files sync --once" without
// a reload command, then starts its service, and then the regular sync. The service must start at once
// unless no host could try the push, and must run in the end.
func (r *faultRun) reboot(s operator.Step) (skipped string) {
	r.awaitRecovery()
	r.verifyFeatures() // every host has working files
	f, rebooted := r.feature(filesFeature), []*managedNode{r.target(s)}
	if s.Has(operator.Whole) {
		rebooted = r.nodes
	}
	var boots []func() (started bool)
	shutDown := func() {
		for _, n := range rebooted {
			boots = append(boots, r.shutDown(r.hosts[n]))
		}
		time.Sleep(catchUpTime)
	}
	if s.Has(operator.Lagging) {
		shutDown()
	}
	at := r.contact()
	w := r.newWrite(f, at, staticKey)
	f.inScope = true
	if s.Has(operator.Unloadable) {
		r.run(at, "files", "push", r.sourceDir(w.value+"-"+string(operator.Unloadable)), filesAddress)
	} else {
		r.succeed(at, "files", "push", r.sourceDir(w.value), filesAddress)
		r.recordWrite(w)
	}
	time.Sleep(catchUpTime)
	if !s.Has(operator.Lagging) {
		shutDown()
	}
	untried := s.Has(operator.Lagging) && len(rebooted) == len(r.nodes)
	for i, boot := range boots {
		if !boot() && !untried {
			r.failf(operator.OutOfScope, "files: the service on %s cannot start, because the boot has installed a push that is known to fail", rebooted[i])
		}
	}
	r.awaitFeature(f, func(context.Context) error {
		for _, n := range rebooted {
			if !r.hosts[n].site.isRunning() {
				return fmt.Errorf("the service on %s stays down after its boot", n)
			}
		}
		return nil
	})
	return ""
}

// shutDown stops sync and the service on a host, and its agent unless that is a server. The returned function
// boots the host, and reports whether the service has started.
func (r *faultRun) shutDown(h *host) (boot func() (started bool)) {
	request := shutdown{make(chan bool), make(chan struct{})}
	h.shutdowns <- request
	copies := <-request.stopped
	h.site.setRunning(false)
	if !h.node.server {
		r.stop(h.node)
	}
	return func() bool {
		defer close(request.booted)
		if !h.node.server {
			r.start(h.node)
		}
		o := r.syncOptions(h, copies)
		o.Once, o.Timeout = true, time.Minute
		r.notef("sync --once on %s: %v", h.node, files.Sync(context.Background(), o))
		text, err := readSite(h.dir)
		h.site.setRunning(err == nil && !strings.Contains(text, string(operator.Unloadable)))
		return h.site.isRunning()
	}
}
