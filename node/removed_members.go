package node

import (
	"slices"
	"sync"
)

const maxRemovedMembers = 1024

// removedMembers holds the members that this process has removed most recently, so that
// [Node.ForceLeave] can be repeated. The mesh forgets a removed member at once if it had not monitored it.
type removedMembers struct {
	mu    sync.Mutex
	names []string // oldest first
}

func (r *removedMembers) add(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.names = append(slices.DeleteFunc(r.names, func(n string) bool { return n == name }), name)
	if len(r.names) > maxRemovedMembers {
		r.names = slices.Delete(r.names, 0, 1)
	}
}

func (r *removedMembers) contains(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Contains(r.names, name)
}
