package redis

import (
	"runtime"
	"sync"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/op"
)

// maxGroupSets limits the SETs in a setGroup.
const maxGroupSets = 64

// A setGroup is a group commit: it merges SETs that different connections have received at the same
// time into one update, as a connection does for a pipeline.
//
// The first connection leads the group. It yields the processor once, so that the connections that
// are ready to run can join, and then writes for all of them. It never waits for a timer or for input.
type setGroup struct {
	batch

	done    sync.WaitGroup
	settled bool  // err is the result of every SET; otherwise none was applied
	err     error // valid after done
}

// A groupID says which SETs may share a group; see api.Server.SharedWriter.
type groupID struct{ keyspace, writer string }

// setGroups holds the groups that still accept SETs. It is safe for concurrent use.
type setGroups struct {
	mu       sync.Mutex // protects the fields below, and the contents of the open groups
	open     map[groupID]*setGroup
	lastConn int64 // the connection of the latest SET
}

// join adds the SET of a connection to a group, and reports whether the connection leads it. The
// group is nil if the SET does not fit, or if no other connection seems to be writing.
func (s *setGroups) join(conn int64, id groupID, step client.Change) (g *setGroup, leads bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	alone := s.lastConn == conn || s.lastConn == 0
	s.lastConn = conn
	if g = s.open[id]; g == nil && !alone {
		g, leads = &setGroup{batch: batch{steps: make([]client.Change, 0, 16)}}, true
		g.done.Add(1)
		s.open[id] = g
	}
	if g == nil || len(g.steps) == maxGroupSets || !g.add(step) {
		return nil, false
	}
	return g, leads
}

// close stops the group with the given ID from accepting SETs.
func (s *setGroups) close(id groupID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.open, id)
}

// setInGroup tries to apply a SET together with those of other connections. If settled is false,
// the SET has had no effect. The caller must hold the key's lock, so that the leader needs none.
func (c *conn) setInGroup(step client.Change) (settled bool, err error) {
	writer, ok := c.api.SharedWriter(c.keyspace)
	if !ok {
		return false, nil
	}
	id := groupID{c.keyspace, writer}
	g, leads := c.server.groups.join(c.id, id, step)
	if g == nil {
		return false, nil
	}
	if leads {
		runtime.Gosched()
		c.server.groups.close(id)
		g.settled, g.err = c.commitGroup(g.steps)
		g.done.Done()
	}
	g.done.Wait()
	return g.settled, g.err
}

// commitGroup tries to apply the SETs of a group that c leads. If settled is false, none of them has
// had an effect.
func (c *conn) commitGroup(steps []client.Change) (settled bool, err error) {
	if len(steps) == 1 || !c.hasSyncedReplica() {
		return false, nil
	}
	settled, err = c.updateMerged(steps)
	// The leader has retried only until its own timeout. The others may have more time.
	return settled && !isRetryable(err), err
}

// hasSyncedReplica reports whether this node serves the selected keyspace from memory. Otherwise a
// write may have to wait because of its key, and must not hold up those of other clients.
func (c *conn) hasSyncedReplica() bool {
	_, err := c.server.api.Call(op.NonBlocking, &client.Call{Op: client.OpGet, Keyspace: c.keyspace, Key: "\x00"})
	return err != op.ErrWouldBlock
}
