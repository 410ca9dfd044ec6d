package host

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/model/problem"
)

// lostCommits remembers, until the server restarts, in which Raft groups a leader has overwritten
// committed entries. The zero value is empty. It is safe for concurrent use.
type lostCommits struct {
	mu     sync.Mutex                 // protects byName
	byName map[string]problem.Problem // by keyspace or shared log
}

// add records a loss in the keyspace or shared log with the given name, and returns its description.
func (l *lostCommits) add(name string, entries []Entry, now time.Time) problem.Problem {
	var keyspaces []string
	for _, e := range entries {
		if k := &e.Keyspace; k.Log == name && !k.Removed {
			keyspaces = append(keyspaces, k.Name)
		}
	}
	p := problem.Problem{
		Code:    problem.WritesLost,
		Subject: name,
		Cause: fmt.Sprintf("acknowledged writes to %s were lost at %s, and revisions and fencing tokens may repeat, because a server was started from an old copy of its disk",
			cmp.Or(strings.Join(keyspaces, " or "), name), now.UTC().Format(time.RFC3339)),
		Fix: "repeat the writes since that copy was made, and restart this agent to clear the warning; replace a server with an empty disk, never with a copy",
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byName == nil {
		l.byName = make(map[string]problem.Problem)
	}
	l.byName[name] = p
	return p
}

func (l *lostCommits) faults() (faults []error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(l.byName)) {
		faults = append(faults, &problem.Error{Problem: l.byName[name]})
	}
	return faults
}
