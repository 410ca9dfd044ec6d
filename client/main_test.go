package client_test

import (
	"flag"
	"log"
	"os"
	"strings"
	"testing"
)

// exampleAddrEnv holds the address of the agent that TestClientExamples has started for an example.
const exampleAddrEnv = "MESH_EXAMPLE_ADDR"

// TestMain skips the examples unless they have an agent of their own. They would otherwise
// write to any agent that runs on this machine.
func TestMain(m *testing.M) {
	flag.Parse()
	addr = os.Getenv(exampleAddrEnv)
	if addr == "" {
		skip := flag.Lookup("test.skip").Value
		if err := skip.Set(strings.TrimSuffix("^Example|"+skip.String(), "|")); err != nil {
			log.Fatal(err)
		}
	}
	m.Run()
}
