package api

import (
	"slices"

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

// maySee reports whether the client may administer a keyspace, or read the key. An empty key stands for all.
func (s *permissions) maySee(keyspace, key string) bool {
	return s.grants.Allow(trust.Admin, keyspace, trust.Whole) || s.grants.Allow(trust.Read, keyspace, trust.Whole) ||
		key != "" && s.grants.AllowKey(trust.Read, keyspace, key)
}

// hideCopies reduces the copies that the client may not see to their reasons.
func (s *permissions) hideCopies(e client.Erasure) client.Erasure {
	if s.all || s.peer != 0 {
		return e
	}
	var visible []client.ErasureCopy
	for _, c := range e.Copies {
		if !s.maySee(c.Keyspace, c.Key) {
			c = client.ErasureCopy{Reason: c.Reason}
		}
		if !slices.Contains(visible, c) {
			visible = append(visible, c)
		}
	}
	e.Copies = visible
	return e
}
