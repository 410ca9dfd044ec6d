package api

import (
	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/trust"
)

// membersKeyspace is the system keyspace that records which member replicates which keyspaces.
const membersKeyspace = "_members"

// allowsBackup reports whether c is a read of cluster metadata that a backup needs, by
// a client that may make backups. Such a client has read permission on all keyspaces.
// Admin permission on all keyspaces also suffices, because earlier versions required
// that for a backup.
func (s *permissions) allowsBackup(c *client.Call) bool {
	if c.Op == client.OpBackupSecurity {
		return s.isAdmin() // a client that is not an admin may still pass: guard.decide then checks for read permission on all keyspaces
	}
	return readsMembers(c) && s.grants.Allow(trust.Read, "*", trust.Whole)
}

// readsMembers reports whether c only reads the member directory.
func readsMembers(c *client.Call) bool {
	return c.Keyspace == membersKeyspace && (c.Op == client.OpList || c.Op == client.OpGet || c.Op == client.OpInfo)
}

// hideSessionKeys removes the keys that the client may not read from the description of
// a lease session. This is needed because describing a session requires only write
// permission.
func (s *permissions) hideSessionKeys(c *client.Call, r *client.Reply) {
	if rightOnAnyKey(c) != trust.Write || s.all || s.peer != 0 {
		return
	}
	if session, ok := r.Document.(client.StrongReply); ok {
		session.Keys = filter(session.Keys, func(key *string) bool { return s.grants.AllowKey(trust.Read, c.Keyspace, *key) })
		r.Document = session
	}
}

// hideCopies hides whether the copies of an erased key have a value, in the keyspaces that the client may
// neither read nor administer.
func (s *permissions) hideCopies(e client.Erasure) client.Erasure {
	if s.all || s.peer != 0 {
		return e
	}
	for i := range e.Copies {
		c := &e.Copies[i]
		if c.Key != "" && !s.grants.AllowKey(trust.Read, c.Keyspace, c.Key) && !s.grants.Allow(trust.Admin, c.Keyspace, trust.Whole) {
			c.Current, c.Frozen = false, false
		}
	}
	return e
}
