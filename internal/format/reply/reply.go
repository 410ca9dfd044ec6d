// Package reply interprets the parts of a node's replies that have no Go type of their own:
// untyped documents, error texts and the names of Raft groups.
package reply

import (
	"errors"
	"fmt"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
)

// Document returns the document in the result of [client.Caller.Call] as a T.
func Document[T any](r client.Reply, err error) (T, error) {
	doc, ok := r.Document.(T)
	if err == nil && !ok {
		err = fmt.Errorf("malformed reply from the node: the result has type %T, want %T", r.Document, doc)
	}
	return doc, err
}

// IsSharedLog reports whether group names a Raft group that several strong keyspaces
// share.
func IsSharedLog(group string) bool { return strings.HasPrefix(group, "_log-") }

// KeyspaceID returns the part of a Raft group's ID that names one generation of a strong keyspace.
// It changes when the keyspace is created again, but not when its group is recovered.
func KeyspaceID(group string) string {
	i := strings.LastIndex(group, "#") + 1
	name := group[strings.LastIndex(group[:i], ":")+1 : i] // after the ID of a shared log
	generation, _, _ := strings.Cut(group[i:], ".")
	return name + generation
}

// IsUnknownOperation reports whether a node of an earlier version rejected a call that it
// does not implement.
func IsUnknownOperation(err error) bool {
	if !errors.Is(err, client.ErrBadRequest) && !errors.Is(err, client.ErrDenied) {
		return false
	}
	return oldmessage.UnknownOperation.In(err) || oldmessage.PeersOnly.In(err)
}
