// Package missing defines how a node answers a call on a keyspace that does not exist.
//
// Reads and deletes never create a keyspace, because the number of keyspaces is limited.
// They are answered as if it were empty, where that answer is not misleading. The router
// and the adapter behind the deprecated api.NewServer share these rules.
package missing

import (
	"errors"
	"fmt"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/model/op"
)

// Is reports whether err, from the lookup of a keyspace, means that the keyspace does not
// exist (client.ErrNotFound) or that the node cannot know yet (client.ErrJoining).
func Is(err error) bool {
	return errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrJoining)
}

// Check rejects a call that an empty eventual keyspace would reject.
func Check(c *client.Call) error {
	if c.Op.Spec().Scope == op.ScopeKey {
		if err := client.CheckKey(c.Key); err != nil {
			return err
		}
	}
	if err := c.Check(client.ModeEventual); err != nil {
		return fmt.Errorf("%w; there is no strong keyspace %s: %s", err, c.Keyspace, oldmessage.CreateStrong)
	}
	if c.Delete != nil {
		if err := c.Delete.Acks.Check(); err != nil {
			return err
		}
	}
	if after := c.After(); after != "" {
		return after.Check()
	}
	return nil
}

// emptyDigest is the hash that a keyspace without any writes reports, both for its data
// and for its causal clock.
var emptyDigest = strings.Repeat("0", 24)

// Info describes an eventual keyspace that has neither writes nor replicas.
func Info(name string) client.KeyspaceInfo {
	return client.KeyspaceInfo{Name: name, Mode: string(client.ModeEventual), Members: []string{}, Digest: emptyDigest}
}

// Reply returns the answer to the call c, after the lookup of c's keyspace failed with
// err. If err does not match client.ErrNotFound, Reply just returns err.
func Reply(c *client.Call, err error) (client.Reply, error) {
	switch {
	case !errors.Is(err, client.ErrNotFound):
	case c.Op.Spec().Has(op.EmptyIfMissing):
		err = nil
	case c.Op == client.OpDigest:
		return client.Reply{Document: client.Digest{Keyspace: c.Keyspace, Digest: emptyDigest, Clock: emptyDigest}}, nil
	case c.Op == client.OpInfo:
		err = fmt.Errorf("%w: this node holds no keyspace %s; the first put creates it", client.ErrNoKeyspace, c.Keyspace)
	}
	return client.Reply{}, err
}
