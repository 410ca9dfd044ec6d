package replicas

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/op"
)

const (
	// remoteReadsTTL is how long remote reads are remembered after the initial sync has
	// finished. Until then, a write to a key that was read from another replica waits
	// for that value to arrive locally. The limit is needed because the value never
	// arrives if the other replica has lost its disk.
	remoteReadsTTL = time.Minute
	// If more keys or prefixes than this were read, RemoteReads stops listing them and
	// assumes that every key was read.
	maxRemoteKeys     = 4096
	maxRemotePrefixes = 64
)

// RemoteReads records the keys that this node has read from other replicas on behalf of
// clients, while its own replica was still in its initial sync. The zero value is
// usable. It is safe for concurrent use.
type RemoteReads struct {
	active atomic.Bool // true while any read is recorded

	mu       sync.Mutex // protects the fields below
	keys     map[string]struct{}
	prefixes []string
	token    client.Token // consistency token that covers all recorded reads
	expires  time.Time    // when the reads are forgotten; zero until the initial sync is complete
}

// Active reports whether any read is recorded. It takes no lock.
func (r *RemoteReads) Active() bool { return r.active.Load() }

// Record adds a read that returned data, with the consistency token of its reply.
func (r *RemoteReads) Record(c *client.Call, token client.Token) {
	isPrefix := c.Op.Spec().Scope == op.ScopePrefix
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.coversLocked(c.Key) && (!isPrefix || r.hasPrefixLocked(c.Key)):
	case len(r.keys) >= maxRemoteKeys || len(r.prefixes) >= maxRemotePrefixes:
		r.keys, r.prefixes = nil, []string{""}
	case isPrefix:
		r.prefixes = append(r.prefixes, c.Key)
	case r.keys == nil:
		r.keys = map[string]struct{}{c.Key: {}}
	default:
		r.keys[c.Key] = struct{}{}
	}
	if joined, err := r.token.Join(token); err == nil {
		token = joined // Join fails only if dozens of replicas have answered; in that case, only the newest token is kept
	}
	r.token, r.expires = token, time.Time{}
	r.active.Store(true)
}

func (r *RemoteReads) hasPrefixLocked(key string) bool {
	return slices.ContainsFunc(r.prefixes, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
}

func (r *RemoteReads) coversLocked(key string) bool {
	_, found := r.keys[key]
	return found || r.hasPrefixLocked(key)
}

// Overlap reports whether the write c changes a key that was read from another replica.
// It also returns the consistency token that covers those reads.
func (r *RemoteReads) Overlap(c *client.Call) (token client.Token, overlaps bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c.Op != client.OpUpdate {
		return r.token, r.coversLocked(c.Key)
	}
	return r.token, slices.ContainsFunc(c.Steps, func(step client.Change) bool { return r.coversLocked(step.Key) })
}

// Arrived reports that the local replica has caught up with the given consistency
// token. If that token still covers all recorded reads, they are forgotten.
func (r *RemoteReads) Arrived(token client.Token) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.token == token {
		r.resetLocked()
	}
}

// Expire forgets the reads after remoteReadsTTL. It is called periodically once the
// replica is complete.
func (r *RemoteReads) Expire(now time.Time) {
	if !r.active.Load() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.expires.IsZero() {
		r.expires = now.Add(remoteReadsTTL)
	} else if now.After(r.expires) {
		r.resetLocked()
	}
}

func (r *RemoteReads) resetLocked() {
	r.keys, r.prefixes, r.token, r.expires = nil, nil, "", time.Time{}
	r.active.Store(false)
}
