// Package lean tests the build tags that leave optional parts out of an embedded node; see
// package features. "make test-lean" runs the tests that need the tags.
package lean
