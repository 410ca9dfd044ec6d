//go:build integration

package hosts

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// metricsWorkaround is the line that docs/go/build.md recommends. Version 0.7.0 of go-metrics, which
// memberlist requires, is 0.6.1 without the package compat, which other libraries still import.
const metricsWorkaround = "replace github.com/hashicorp/go-metrics => github.com/hashicorp/go-metrics v0.6.1"

var hosts = []struct {
	name     string
	requires []string // meshkv must not raise these versions
	replaces []string
	tags     string
}{
	{name: "etcd36", requires: []string{"go.etcd.io/etcd/client/v3 v3.6.5", "go.etcd.io/etcd/api/v3 v3.6.18"}}, // an early client, with the latest API of 3.6
	{name: "etcd37", requires: []string{"go.etcd.io/etcd/client/v3 v3.7.5"}},
	{name: "consul", requires: []string{"github.com/hashicorp/consul/api v1.34.5"}},
	{name: "clientgo", requires: []string{"k8s.io/client-go v0.36.1"}},
	{name: "alertmanager", requires: []string{"github.com/prometheus/alertmanager v0.35.1"}},
	{name: "boltdb", requires: []string{"github.com/hashicorp/raft-boltdb/v2 v2.3.1"}, replaces: []string{metricsWorkaround}},
	{
		name:     "dskit",
		requires: []string{"github.com/grafana/dskit v0.0.0-20260909113722-8b24b9af5808"},
		replaces: []string{
			"replace github.com/hashicorp/memberlist => github.com/grafana/memberlist v0.3.1-0.20260515134459-1798cf41aca7", // as in dskit's go.mod
			metricsWorkaround,
		},
		tags: "hashicorpmetrics",
	},
}

func TestHostPrograms(t *testing.T) {
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	for _, h := range hosts {
		t.Run(h.name, func(t *testing.T) {
			dir := t.TempDir()
			mod := []string{"module example.com/host", "go 1.27.0", "require github.com/meshkv/meshkv v0.0.0", "replace github.com/meshkv/meshkv => " + root}
			for _, r := range h.requires {
				mod = append(mod, "require "+r)
			}
			mod = append(mod, h.replaces...)
			copyFile(t, "testdata/main.go", filepath.Join(dir, "main.go"))
			copyFile(t, filepath.Join("testdata", h.name, "host.go"), filepath.Join(dir, "host.go"))
			if err := os.WriteFile(filepath.Join(dir, "go.mod"), []byte(strings.Join(mod, "\n")+"\n"), 0o644); err != nil {
				t.Fatal(err)
			}
			goCommand := func(args ...string) string {
				t.Helper()
				cmd := exec.CommandContext(t.Context(), "go", args...)
				cmd.Dir = dir
				out, err := agents.Output(cmd)
				if err != nil {
					t.Fatal(err)
				}
				return out
			}

			goCommand("mod", "tidy")
			for _, want := range h.requires {
				path, _, _ := strings.Cut(want, " ")
				if got := goCommand("list", "-m", path); got != want {
					t.Errorf("got %s, want %s", got, want)
				}
			}
			goCommand("run", "-ldflags=-w", "-tags", "grpcnotrace,"+h.tags, ".")
		})
	}
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	data, err := os.ReadFile(from)
	if err == nil {
		err = os.WriteFile(to, data, 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
}
