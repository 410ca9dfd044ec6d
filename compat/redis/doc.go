// Package redis tests meshkv's Redis endpoint with unmodified client libraries for Go,
// JavaScript and Python. It has only tests, and is a module of its own so that meshkv does
// not depend on those libraries.
//
// Each test runs against Redis first, to show that the test is right, and then against three
// agents, with the clients spread over them. Run the tests from the repository root:
//
//	. .ci/tools
//	go -C compat/redis test -tags integration .
//
// Set MESH_BINARY to the path of a binary to test it instead of the working tree.
package redis
