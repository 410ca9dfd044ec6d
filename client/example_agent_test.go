//go:build integration

package client_test

import (
	"go/doc"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/gosource"
)

// TestClientExamples runs each example that has an output against a new agent.
func TestClientExamples(t *testing.T) {
	binary, err := agents.Binary(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for _, example := range doc.Examples(gosource.Parse(t, "example_test.go")) {
		if example.Output == "" {
			continue
		}
		t.Run(example.Name, func(t *testing.T) {
			t.Parallel()
			c := agents.NewForTest(t, agents.Options{Binary: binary, Flags: []string{"--server", "--bootstrap-servers", "host-1"}})
			agent, err := c.Add("host-1")
			if err != nil {
				t.Fatal(err)
			}
			if err := c.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			name := "Example" + example.Name
			cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.timeout=2m", "-test.run=^"+name+"$")
			cmd.Env = append(os.Environ(), exampleAddrEnv+"="+agent.API)
			out, err := cmd.CombinedOutput()
			if err != nil || !strings.Contains(string(out), "--- PASS: "+name) {
				t.Errorf("%s did not pass (error: %v):\n%s", name, err, out)
			}
		})
	}
}
