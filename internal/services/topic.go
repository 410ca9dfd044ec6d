package services

import (
	"context"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

// foreignIndexWait limits the wait of a query whose index is higher than the current one.
// Such an index came from another node or from version 0.3, so the result may already differ. Answering at
// once would make a client spin whose load balancer alternates between nodes.
const foreignIndexWait = time.Second

type topicKind uint8

const (
	serviceKind topicKind = iota // the instances of one service
	nodeKind                     // one node and its instances
	allKind                      // all nodes and instances
	namesKind                    // the names and tags of all services
	nodesKind                    // all nodes
)

// A topicID names something that queries can read and wait for.
type topicID struct {
	kind topicKind
	name string // in lower case; only for serviceKind and nodeKind
}

func nodeTopic(name string) topicID { return topicID{nodeKind, strings.ToLower(name)} }

// A topic has an index of its own, so that a change wakes only the queries that it affects.
type topic struct {
	index   uint64
	result  *result       // nil until a query asks for the result at this index
	changed chan struct{} // closed when the index changes; nil until a query waits
	waiters int
}

// topics holds the topics of a view, which protects them with its mutex. The topic of a
// service or node that does not exist is kept only while queries wait for it, so that
// questions about arbitrary names use no memory.
type topics struct {
	byID map[topicID]*topic
	last uint64 // the highest index
	// absent is the index of every topic that is not in the map. It is at least the last
	// index of each topic that was removed, so the index of a topic never falls.
	absent uint64
}

func newTopics() topics {
	t := topics{byID: make(map[topicID]*topic)}
	t.absent = t.nextIndex()
	return t
}

// nextIndex returns an index above all earlier ones. It follows the clock, so that a
// restarted node or another node is unlikely to use the same number for another result.
func (t *topics) nextIndex() uint64 {
	t.last = max(t.last+1, clockIndex())
	return t.last
}

// bump gives a topic a new index, and wakes its waiters. The caller holds v.mu.
func (v *view) bump(id topicID) {
	t := v.topic(id)
	t.index, t.result = v.nextIndex(), nil
	if t.changed != nil {
		close(t.changed)
		t.changed = nil
	}
	v.prune(id)
}

// topic returns a topic, and adds it if necessary. The caller holds v.mu, and must call prune.
func (v *view) topic(id topicID) *topic {
	t := v.byID[id]
	if t == nil {
		t = &topic{index: v.absent}
		v.byID[id] = t
	}
	return t
}

// prune removes a topic that is no longer needed. The caller holds v.mu.
func (v *view) prune(id topicID) {
	absent := id.kind == serviceKind && v.byService[id.name] == nil || id.kind == nodeKind && v.spelling[id.name] == ""
	if t := v.byID[id]; absent && t.waiters == 0 {
		v.absent = max(v.absent, t.index)
		delete(v.byID, id)
	}
}

// read returns the current result of a topic, which all callers share.
func (v *view) read(id topicID) (*result, error) {
	v.mu.RLock()
	t, absent, err := v.byID[id], v.absent, v.notReady
	var r *result
	if t != nil {
		r = t.result
	}
	v.mu.RUnlock()
	switch {
	case err != nil:
		return nil, err
	case r != nil:
		return r, nil
	case t == nil && (id.kind == serviceKind || id.kind == nodeKind):
		return &result{ServiceResult: client.ServiceResult{Index: absent}}, nil
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	defer v.prune(id)
	return v.resultOf(id), nil
}

// await blocks until the index of a topic differs from the given one, or for at most limit,
// and then returns the topic's result. It fails if ctx is done or stopped is closed first.
func (v *view) await(ctx context.Context, id topicID, index uint64, limit time.Duration, stopped <-chan struct{}) (*result, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	t := v.topic(id)
	defer v.prune(id)
	if index < t.index {
		return v.resultOf(id), nil
	}
	if index > t.index {
		limit = min(limit, foreignIndexWait)
	}
	if t.changed == nil {
		t.changed = make(chan struct{})
	}
	changed := t.changed
	t.waiters++
	v.mu.Unlock()

	v.metrics.waiting.Inc()
	timer := time.NewTimer(limit)
	var err error
	select {
	case <-changed:
		v.metrics.wakeups.Inc()
	case <-timer.C:
	case <-stopped:
		err = client.ErrDraining
	case <-ctx.Done():
		err = contextError(ctx)
	}
	timer.Stop()
	v.metrics.waiting.Dec()

	v.mu.Lock()
	t.waiters--
	if err != nil {
		return nil, err
	}
	return v.resultOf(id), nil
}
