package raftnet

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/consensus/calls"
)

const (
	// probeBytes is more than a jumbo frame carries, so a probe needs packets of full size.
	probeBytes = 9000
	// probeInterval is how often a connection that stays open is probed again.
	probeInterval = 15 * time.Second
	// maxPaths bounds Net.paths. A full map is cleared.
	maxPaths = 1024
)

// A path is the state of the probes to one address. All groups share it.
type path struct {
	probedAt time.Time // zero if the connection has closed since
	pending  bool      // a probe is in flight
	failed   bool      // the result of the last probe that has ended
}

// Blocked reports whether the last large message to addr failed to arrive. That can be so
// although heartbeats pass, for example behind an MTU black hole. Blocked does not wait: it
// starts a new probe if one is due, and returns false until the first one has ended.
//
// A probe is a call to a group that does not exist. Every version refuses it without
// involving Raft or the disk, and the refusal proves that it arrived. A probe has no
// deadline, so a connection that is merely slow does not count as blocked.
func (m *Member) Blocked(addr raft.ServerAddress) bool {
	n, to := m.net, string(addr)
	var due bool
	p := n.updatePath(to, func(p *path) {
		if due = !p.pending && time.Since(p.probedAt) >= probeInterval; due {
			p.probedAt, p.pending = time.Now(), true
		}
	})
	if !due {
		return p.failed
	}
	done := func(_ []byte, err error) {
		n.updatePath(to, func(p *path) {
			p.pending, p.failed = false, !errors.As(err, new(*calls.Refusal)) && !errors.Is(err, calls.ErrOverloaded)
			if p.failed {
				p.probedAt = time.Time{}
			}
		})
	}
	if err := n.client.Start(to, layerName, kindHeartbeat, make([]byte, probeBytes), done); err != nil {
		done(nil, err)
	}
	return p.failed
}

// updatePath edits the path to addr, and returns the result.
func (n *Net) updatePath(addr string, edit func(*path)) path {
	n.pathMu.Lock()
	defer n.pathMu.Unlock()
	p := n.paths[addr]
	edit(&p)
	if len(n.paths) >= maxPaths {
		clear(n.paths)
	}
	n.paths[addr] = p
	return p
}
