package services

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

// maxNodeMeta limits the bytes in the keys and values of a node's metadata. Every instance in
// a result repeats them.
const maxNodeMeta = 4 << 10

var metaKeyPattern = regexp.MustCompile(`^[A-Za-z0-9_-]+$`)

// CheckNodeMeta returns an error if a node cannot have this metadata.
func CheckNodeMeta(meta map[string]string) error {
	size := 0
	for _, key := range sortedKeys(meta) {
		if len(key) > 128 || !metaKeyPattern.MatchString(key) {
			return fmt.Errorf("invalid key %.140q: use 1 to 128 of A-Z a-z 0-9 _ -", key)
		}
		size += len(key) + len(meta[key])
	}
	if size > maxNodeMeta {
		return fmt.Errorf("the keys and values have %d bytes, and the limit is %d", size, maxNodeMeta)
	}
	return nil
}

// NodeMeta returns the node's current metadata, which the caller must not modify. It takes no lock.
func (c *Catalog) NodeMeta() map[string]string { return c.registry.nodeMeta() }

func (r *registry) nodeMeta() map[string]string {
	if meta := r.meta.Load(); meta != nil {
		return *meta
	}
	return nil
}

// updateMeta implements [client.Client.UpdateMeta].
func (r *registry) updateMeta(changes map[string]string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return client.ErrDraining
	}
	meta := make(map[string]string)
	maps.Copy(meta, r.nodeMeta())
	for key, value := range changes {
		if meta[key] = value; value == "" {
			delete(meta, key)
		}
	}
	if err := CheckNodeMeta(meta); err != nil {
		return invalid("the node's metadata: %v", err)
	}
	r.meta.Store(&meta)
	r.publishOwnRecord()
	return nil
}

// publishOwnRecord publishes a change of the node's metadata or bridged checks. The caller holds r.mu.
func (r *registry) publishOwnRecord() {
	switch e := r.entries[""]; {
	case e != nil:
		r.publishEntry(e)
	case r.replica == nil: // registry.attach will publish the record
	case time.Now().Before(r.graceEnds) && r.wouldDropNodeChecks(r.ownKey()):
		r.stale[r.ownKey()] = true // repair knows when it may replace the record of the previous run
	default:
		r.publish(r.ownKey())
	}
}

// needsMetaRecord reports whether the node has a record of its own even without checks. The caller holds r.mu.
func (r *registry) needsMetaRecord() bool { return len(r.nodeMeta())+len(r.bridgedChecks) > 0 }

// ownKey returns the key of the node's own record.
func (r *registry) ownKey() string { return keyOf(r.node, &client.Service{}) }

// metaRecord returns the node's own record for the time that the node has no checks. The
// caller holds r.mu.
func (r *registry) metaRecord() *record { return r.recordOf(&entry{definition: &definition{}}, false) }

// wouldDropNodeChecks reports whether publishing key would replace a record that has checks of
// the node with metaRecord. After a restart, those checks may yet be registered again. The
// caller holds r.mu.
func (r *registry) wouldDropNodeChecks(key string) bool {
	if key != r.ownKey() || r.entries[""] != nil {
		return false
	}
	value, _ := r.published(key) // without a replica there is no record
	previous := decodeRecord(key, value)
	return previous != nil && slices.ContainsFunc(previous.Checks, func(c client.CheckResult) bool { return !strings.HasPrefix(c.ID, BridgedPrefix) })
}
