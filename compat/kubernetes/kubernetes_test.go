//go:build linux && integration

package main

import (
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// TestKubernetes runs a Kubernetes control plane on three agents through one round of the script, and has its API server validate
// the manifests that the project ships.
func TestKubernetes(t *testing.T) {
	need(t)
	binary, err := agents.Binary(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	o := options{store: binary, configs: tier.Size(200, 2000), manifests: "../../packaging/kubernetes"}
	if err := run(t.Context(), o, t.Output()); err != nil {
		t.Fatal(err)
	}
}
