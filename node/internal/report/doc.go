// Package report defines how the components of a node report trouble: a [Warning] for a
// condition that needs an operator, [Drops] for discarded frames and requests, and the
// sentinel errors that package node exports. It depends on no component, so all of them
// can use it.
package report
