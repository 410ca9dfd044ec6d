// Package hosts tests that meshkv fits into the programs that embed it. Each directory in
// testdata uses a widely used library beside a node. The test makes it a module of its own,
// then builds and runs it. It needs the module proxy:
//
//	go test -tags integration ./compat/hosts
package hosts
