// Package problem defines how meshkv describes a condition that needs an operator.
//
// The component that notices the condition creates a [Problem], and the value travels
// unchanged to "meshkv status", "meshkv doctor" and the web UI. Code that needs to know
// what kind of problem it has compares the [Code], and never examines the text. The one
// exception is [FromWarning], for nodes that send only text.
package problem

import (
	"strings"
	"time"
)

// A Problem is a condition that needs an operator's attention.
type Problem struct {
	// Code says what kind of problem this is.
	Code Code `json:"code"`
	// Subject distinguishes problems with the same code. It is typically the name of a
	// member or a keyspace, and may be empty. Code and Subject do not change while the
	// problem lasts.
	Subject string `json:"subject,omitempty" msgpack:",omitempty"`
	// Nodes lists the nodes concerned. If it is empty in a node's status, the problem
	// concerns that node.
	Nodes []string `json:"nodes,omitempty" msgpack:",omitempty"`
	// Cause says what is wrong. Like Fix, it is for people, and its wording may change.
	// Both call the reporting node "this node" or "this server".
	Cause string `json:"cause"`
	// Fix says what to do. It is empty if there is no specific advice.
	Fix string `json:"fix,omitempty" msgpack:",omitempty"`
	// SeenBy lists the nodes that observe the problem. Other nodes may see the cluster
	// differently. If it is empty in a node's status, that node is the observer.
	SeenBy []string `json:"seen_by,omitempty" msgpack:",omitempty"`
	// AgeSeconds is how long ago the problem was first observed. It is 0 if the problem is new,
	// or only its present state is known.
	AgeSeconds int64 `json:"age_seconds,omitempty" msgpack:",omitempty"`
}

// Age returns AgeSeconds as a duration.
func (p Problem) Age() time.Duration { return time.Duration(p.AgeSeconds) * time.Second }

// A Key identifies a problem for as long as it lasts, even if its text changes.
type Key struct {
	Code    Code
	Subject string
}

// KeyOf returns the key of p.
func KeyOf(p Problem) Key { return Key{p.Code, p.Subject} }

// ReportedBy returns p for display beside the problems of other nodes: it concerns the
// given node, which is its observer, and its text calls that node by name.
func ReportedBy(node string, p Problem) Problem {
	p.Nodes, p.SeenBy, p.Cause, p.Fix = []string{node}, []string{node}, Named(node, p.Cause), Named(node, p.Fix)
	return p
}

// Named returns a text of the given node with the node's name in place of "this node".
func Named(node, text string) string {
	return strings.NewReplacer("this node", node, "This node", node, "this server", node).Replace(text)
}

// An Error is a problem that also makes an operation fail.
type Error struct {
	Problem Problem
	Err     error // classifies the error for errors.Is, and is not part of the message; may be nil
}

func (e *Error) Error() string { return e.Problem.String() }
func (e *Error) Unwrap() error { return e.Err }

// FromError returns the problem of an [*Error]. Any other error becomes the cause of a
// problem with the given code. That includes an error that wraps an *Error, whose
// context would otherwise be lost.
func FromError(err error, code Code) Problem {
	if e, ok := err.(*Error); ok {
		return e.Problem
	}
	return Problem{Code: code, Cause: err.Error()}
}

// MembersWithOldCA is the subject of a CAReplacement problem while running members lack a certificate from the new CA.
const MembersWithOldCA = "members"
