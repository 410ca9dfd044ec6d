package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/health"
)

const (
	pollInterval = time.Second
	// silenceLimit is how long a server may fail to answer before it counts as broken.
	silenceLimit = 10 * time.Second
	// dnsDelay gives Kubernetes time to publish the deletion of pods. An earlier answer would
	// stay in the DNS server's cache, by default for 30 s.
	dnsDelay = 3 * time.Second
)

// A PreStop delays the shutdown of a server for as long as that keeps a quorum available.
// Unlike "wait --safe-to-stop", it asks whether this server can stop, not whether any can.
type PreStop struct {
	// Status returns the status of the server in this pod.
	Status func(context.Context) (client.Status, error)
	// NoneReady reports whether every server's pod is known to be terminating or not ready.
	NoneReady func(context.Context) bool
}

// Wait blocks until the server may stop, and returns the reason why it may.
func (p PreStop) Wait(ctx context.Context) (string, error) {
	start := time.Now()
	for answered := start; ; {
		var obstacle string
		call, cancel := context.WithTimeout(ctx, silenceLimit)
		st, err := p.Status(call)
		cancel()
		switch {
		case err == nil:
			if answered, obstacle = time.Now(), stopObstacle(st); obstacle == "" {
				return "no quorum depends on this server", nil
			}
		case ctx.Err() == nil && time.Since(answered) >= silenceLimit:
			return "this server does not answer: " + err.Error(), nil
		default:
			obstacle = err.Error()
		}
		if time.Since(start) >= dnsDelay && p.NoneReady(ctx) {
			return "all servers are stopping or not ready", nil
		}
		if wait.Sleep(ctx, pollInterval) != nil {
			return "", fmt.Errorf("%w: the server stops although %s", client.ErrTimeout, obstacle)
		}
	}
}

// stopObstacle returns the reason why the server should keep running, or "" if there is none.
func stopObstacle(st client.Status) string {
	switch {
	case st.SafeToStop:
		return ""
	case st.Health != nil && len(st.Health.Groups) > 0:
		for _, g := range st.Health.Groups {
			if needs(g, st.Name) {
				return "it is not safe: " + strings.Join(st.Health.Reasons, "; ")
			}
		}
	case st.Ready:
		return "the state of the Raft groups is unknown"
	}
	return ""
}

// needs reports whether waiting for the group can make it safer to stop the named server.
func needs(g client.GroupHealth, server string) bool {
	var voters, running, healthyOthers int
	votes := false
	for _, r := range g.Replicas {
		if !r.Voter {
			continue
		}
		voters++
		if state := health.State(r.State); !state.Missing() {
			running++
			votes = votes || r.Server == server
			if state == health.Healthy && r.Server != server {
				healthyOthers++
			}
		}
	}
	quorum := voters/2 + 1
	if !votes || running < quorum {
		return false
	}
	changing := g.Change != "" || voters < len(g.Replicas)
	return changing || voters > 1 && healthyOthers < quorum // a sole voter would wait forever
}

// HasNoEndpoints reports whether DNS says that a headless Service in this pod's namespace has no
// ready pods, or has been deleted.
func HasNoEndpoints(ctx context.Context, service string) bool {
	// A relative name would end up at the upstream DNS server, which may not answer. The
	// kubelet lists the namespace's domain first.
	conf, _ := os.ReadFile("/etc/resolv.conf") // without it, nothing is known
	words := strings.Fields(string(conf))
	i := slices.Index(words, "search") + 1
	if i == 0 || i == len(words) || !strings.Contains(words[i], ".svc.") {
		return false
	}
	_, err := net.DefaultResolver.LookupHost(ctx, service+"."+strings.TrimSuffix(words[i], ".")+".")
	dns, ok := errors.AsType[*net.DNSError](err)
	return ok && dns.IsNotFound
}
