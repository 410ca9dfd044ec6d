package services

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
)

// A view is the decoded content of the keyspace, combined with membership. It is safe for
// concurrent use.
//
// The view never applies the values in watch events. It rereads each changed key from the
// replica instead, so the registry can report its own writes at once, ahead of the watch.
type view struct {
	self    string
	metrics *metrics
	clock   indexClock // has observed every record in the view

	mu sync.RWMutex // protects the fields below
	// notReady is why the view cannot answer yet. Once it is nil, it stays nil.
	notReady error
	ready    chan struct{} // closed when notReady becomes nil
	replica  *Replica      // nil if the keyspace does not exist

	records   map[string]*storedRecord // by key
	byService recordIndex              // by lower-case service name; without the nodes' own records
	byNode    recordIndex              // by lower-case node name
	liveness  liveness
	nodes     map[string]*viewNode             // by name; without the nodes that are gone
	spelling  map[string]string                // the keys of nodes, by their lower-case form
	names     map[string]client.ServiceSummary // by lower-case name; without counts
	topics
}

type storedRecord struct {
	*record
	value []byte // shared with the replica
}

// A recordIndex groups records by a name, and then by key. It has no empty groups.
type recordIndex map[string]map[string]*record

// set stores r, or removes the key if r is nil.
func (x recordIndex) set(name, key string, r *record) {
	switch {
	case r == nil:
		if delete(x[name], key); len(x[name]) == 0 {
			delete(x, name)
		}
	case x[name] == nil:
		x[name] = map[string]*record{key: r}
	default:
		x[name][key] = r
	}
}

// A viewNode is a node that is not gone.
type viewNode struct {
	verdict  verdict
	reported client.ServiceNode
	asFailed client.ServiceNode // set if the node is presumed alive, or returnedAs is set
	// returnedAs is the node's incarnation if it has just restarted after being down. The
	// records that other incarnations wrote are then still critical.
	returnedAs string
}

// A changeSet collects the consequences of one update of the view.
type changeSet struct {
	// services maps the lower-case names of the changed services to whether more than
	// their health may have changed.
	services map[string]bool
	nodes    map[string]bool // the nodes to reconsider, and whether their records changed
}

func newChangeSet() changeSet { return changeSet{make(map[string]bool), make(map[string]bool)} }

func newView(self string, m *metrics) *view {
	return &view{
		self: self, metrics: m, notReady: errNotSynced, ready: make(chan struct{}),
		records: make(map[string]*storedRecord), byService: make(recordIndex), byNode: make(recordIndex),
		nodes: make(map[string]*viewNode), spelling: make(map[string]string),
		names: make(map[string]client.ServiceSummary), topics: newTopics(), liveness: newLiveness(),
	}
}

// setNotReady records why the view is still not ready.
func (v *view) setNotReady(reason error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.notReady != nil {
		v.notReady = reason
	}
}

// load makes the view equal to the replica, which is nil if the keyspace does not exist,
// and makes the view ready. If the replica is replaced meanwhile, the view keeps what it has
// read so far, and the catalog will load the new replica.
func (v *view) load(replica *Replica) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.replica = replica
	changes, complete := newChangeSet(), true
	if replica != nil {
		for key := range v.records {
			v.reread(key, changes)
		}
		for e, err := range replica.List(context.Background(), "", nil) {
			if complete = err == nil; !complete {
				break
			}
			v.store(e.Key, e.Value, changes)
		}
	}
	v.addAllNodes(changes)
	v.commit(changes)
	if complete && v.notReady != nil {
		v.notReady = nil
		close(v.ready)
	}
}

// refresh rereads one key of the given replica. It does nothing while the view is
// waiting to load that replica. It reports whether the view has a record for the key.
func (v *view) refresh(replica *Replica, key string) (stored bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.replica == nil && v.notReady == nil { // the keyspace was created just now, so no older data is missing
		v.replica = replica
	}
	if v.replica != replica {
		return false
	}
	changes := newChangeSet()
	v.reread(key, changes)
	v.commit(changes)
	return v.records[key] != nil
}

// refreshAll is like refresh for every key that the view has.
func (v *view) refreshAll(replica *Replica) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.replica == replica {
		changes := newChangeSet()
		for key := range v.records {
			v.reread(key, changes)
		}
		v.commit(changes)
	}
}

// setMembership updates the nodes. It reports whether the set of nodes that are down has
// changed, and whether a verdict will change with time alone.
func (v *view) setMembership(now time.Time, m membership) (downChanged, pending bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	before := v.liveness.downVersion
	changed, all := v.liveness.update(now, m, v.hasRecords)
	if v.notReady == nil { // otherwise load will derive the nodes
		changes := newChangeSet()
		for _, name := range changed {
			changes.nodes[name] = false
		}
		if all {
			v.addAllNodes(changes)
		}
		v.commit(changes)
	}
	return v.liveness.downVersion != before, len(v.liveness.returned) > 0
}

// downSince returns the version of the set of nodes that are down, and the set if that
// version differs from the given one.
func (v *view) downSince(known uint64) (names []string, version uint64) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	if version = v.liveness.downVersion; version != known {
		names = sortedKeys(v.liveness.down)
	}
	return names, version
}

func (v *view) hasRecords(node string) bool { return v.byNode[strings.ToLower(node)] != nil }

// addAllNodes makes commit reconsider every node.
func (v *view) addAllNodes(changes changeSet) {
	add := func(name string) {
		if !changes.nodes[name] {
			changes.nodes[name] = false
		}
	}
	for name := range v.liveness.members {
		add(name)
	}
	for name := range v.nodes {
		add(name)
	}
	for _, records := range v.byNode {
		for _, r := range records {
			add(r.Node)
			break
		}
	}
}

func (v *view) reread(key string, changes changeSet) {
	e, err := v.replica.Get(context.Background(), key, nil)
	if err == nil || errors.Is(err, client.ErrNotFound) { // otherwise the replica was replaced
		v.store(key, e.Value, changes)
	}
}

// store records the value of key, which is nil if the key does not exist.
func (v *view) store(key string, value []byte, changes changeSet) {
	var old, next *record
	if stored := v.records[key]; stored != nil {
		if old = stored.record; bytes.Equal(stored.value, value) {
			return
		}
	}
	if value != nil {
		if next = decodeRecord(key, value); next == nil {
			v.metrics.malformed.Inc()
		}
	}
	either := next
	if next != nil {
		v.records[key] = &storedRecord{next, value}
		v.clock.observe(next.indexes)
	} else if either = old; old != nil {
		delete(v.records, key)
	} else {
		return
	}
	v.byNode.set(strings.ToLower(either.Node), key, next)
	changes.nodes[either.Node] = true
	if either.Service.Name != "" {
		name := strings.ToLower(either.Service.Name)
		v.byService.set(name, key, next)
		changes.services[name] = changes.services[name] || affectsSummary(v.names[name], old, next)
	}
}

// affectsSummary reports whether replacing a record can change the name or the tags in the
// summary of its service. Either record may be nil. Recomputing a summary visits all instances.
func affectsSummary(summary client.ServiceSummary, old, next *record) bool {
	switch {
	case next == nil:
		return true
	case old == nil:
		isNew := func(tag string) bool { return !slices.Contains(summary.Tags, tag) }
		return next.Service.Name != summary.Name || slices.ContainsFunc(next.Service.Tags, isNew)
	}
	return old.Service.Name != next.Service.Name || !slices.Equal(old.Service.Tags, next.Service.Tags)
}

// commit derives the nodes and the names from the changes, and wakes the affected queries.
func (v *view) commit(changes changeSet) {
	for name, hasNewRecords := range changes.nodes {
		if changed := v.updateNode(name, changes); changed || hasNewRecords {
			v.bump(nodeTopic(name))
		}
	}
	for name, structural := range changes.services {
		v.bump(topicID{serviceKind, name})
		v.bump(topicID{kind: allKind})
		if structural {
			v.updateName(name)
		}
		if v.liveness.synced {
			continue
		}
		for _, r := range v.byService[name] { // see view.instancesOf
			if n := v.nodes[r.Node]; n != nil && n.verdict.presumedAlive() {
				v.bump(nodeTopic(r.Node))
			}
		}
	}
}

// updateNode recomputes a node, and reports whether it changed. If so, all of its services
// have changed too.
func (v *view) updateNode(name string, changes changeSet) (changed bool) {
	old, next := v.nodes[name], v.describeNode(name)
	records := v.byNode[strings.ToLower(name)]
	if reflect.DeepEqual(old, next) {
		return false
	}
	if v.nodes[name] = next; next == nil {
		delete(v.nodes, name)
		delete(v.spelling, strings.ToLower(name))
	} else {
		v.spelling[strings.ToLower(name)] = name
	}
	v.bump(topicID{kind: nodesKind})
	v.bump(topicID{kind: allKind})
	for _, r := range records {
		if service := strings.ToLower(r.Service.Name); service != "" {
			changes.services[service] = changes.services[service] || old == nil || next == nil
		}
	}
	return true
}

// describeNode returns nil if the node is gone.
func (v *view) describeNode(name string) *viewNode {
	records := v.byNode[strings.ToLower(name)]
	n, member := &viewNode{verdict: v.liveness.verdict(name)}, v.liveness.members[name]
	if n.verdict == gone || n.verdict == unknown && records == nil {
		return nil
	}
	if n.verdict == unknown {
		member = Member{Name: name, Address: records[slices.Min(slices.Collect(maps.Keys(records)))].NodeAddress}
	}
	own := records[keyOf(name, &client.Service{})]
	if _, returned := v.liveness.returned[name]; returned {
		n.returnedAs = member.Inc
	}
	n.reported = nodeOf(member, n.verdict, own)
	if n.verdict.presumedAlive() || n.returnedAs != "" {
		n.asFailed = nodeOf(member, failed, own)
	}
	return n
}

// updateName recomputes the name and the tags of a service.
func (v *view) updateName(name string) {
	var next client.ServiceSummary
	tags := make(map[string]bool)
	for _, r := range v.byService[name] {
		if v.nodes[r.Node] != nil {
			next.Name = max(next.Name, r.Service.Name) // any rule will do that does not depend on the order
			for _, tag := range r.Service.Tags {
				tags[tag] = true
			}
		}
	}
	next.Tags = sortedKeys(tags)
	if old := v.names[name]; old.Name == next.Name && slices.Equal(old.Tags, next.Tags) {
		return
	}
	if v.names[name] = next; next.Name == "" {
		delete(v.names, name)
	}
	v.bump(topicID{kind: namesKind})
}

// sortedKeys returns the keys of m in order. The result is never nil.
func sortedKeys[V any](m map[string]V) []string {
	keys := slices.AppendSeq(make([]string, 0, len(m)), maps.Keys(m))
	slices.Sort(keys)
	return keys
}
