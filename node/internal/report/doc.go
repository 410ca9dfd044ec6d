// Package report holds what the components of a node share to report trouble: limits for
// warnings, [Drops] for discarded frames and requests, and the sentinel errors that package
// node exports. It depends on no component, so all of them can use it.
package report
