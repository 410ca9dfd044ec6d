//go:build linux && integration

package main

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

const chart = "../../packaging/helm/meshkv"

// operatorDefinition stands in for a custom resource of the Prometheus Operator. It accepts any content.
const operatorDefinition = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: %[2]s.monitoring.coreos.com}
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: {plural: %[2]s, kind: %[1]s}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
`

// TestHelmChart installs the chart with its defaults, and upgrades it to use every option. The controllers must be able to
// create its pods. No container runs; TestKubelet covers that.
func TestHelmChart(t *testing.T) {
	need(t, "helm")
	ctx, cancel := context.WithTimeout(t.Context(), startTimeout+roundTimeout)
	defer cancel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	binary, err := agents.Binary(ctx, t.TempDir())
	check(err)
	c, err := startCluster(ctx, t.TempDir(), "", binary, nil)
	check(err)
	defer c.stop()
	kubectl := func(stdin string, args ...string) {
		t.Helper()
		_, err := c.run(ctx, stdin, args...)
		check(err)
	}
	helm := func(args ...string) {
		t.Helper()
		args = append(args, "--kubeconfig", filepath.Join(c.dir, "kubeconfig"))
		cmd := exec.CommandContext(ctx, "helm", args...)
		cmd.Env = append(cmd.Environ(), "HOME="+c.dir)
		out, err := cmd.CombinedOutput()
		t.Logf("helm %s:\n%s", args[0], out)
		check(err)
	}
	// await waits until "kubectl get" prints want.
	await := func(want string, args ...string) {
		t.Helper()
		check(until(ctx, want, func() error {
			got, err := c.run(ctx, "", append([]string{"get"}, args...)...)
			if err == nil && strings.TrimSpace(got) != want {
				err = fmt.Errorf("got %q", got)
			}
			return err
		}))
	}
	const podNames = "-o=jsonpath={.items[*].metadata.name}"

	check(makeNode(ctx, c.api))
	kubectl("", "label", "node", nodeName, "topology.kubernetes.io/zone=zone-a")
	for kind, plural := range map[string]string{"PodMonitor": "podmonitors", "PrometheusRule": "prometheusrules"} {
		kubectl(fmt.Sprintf(operatorDefinition, kind, plural), "apply", "-f", "-")
	}
	helm("install", "meshkv", chart, "--set", "image=meshkv")
	await("meshkv-0 meshkv-1 meshkv-2", "pods", "-l=app.kubernetes.io/component=server", podNames)
	await(nodeName+" zone-a", "pods", "-l=app.kubernetes.io/component=agent", `-o=jsonpath={.items[*].spec.nodeName} {.items[*].metadata.labels.topology\.kubernetes\.io/zone}`)

	// The storage class of a StatefulSet cannot change.
	helm("upgrade", "meshkv", chart, "--values", chart+"/../testdata/everything.yaml", "--set", "servers.storageClass=")
	await("meshkv-0 meshkv-1 meshkv-2 meshkv-3 meshkv-4", "pods", "-l=app.kubernetes.io/component=server", podNames)
	await("10.0.0.53", "service", "meshkv-dns", "-o=jsonpath={.spec.clusterIP}")
	await("MeshkvDown", "prometheusrule", "meshkv", "-o=jsonpath={.spec.groups[0].rules[0].alert}")

	// A second release in the same namespace shares no object with the first.
	helm("install", "second", chart, "--values", chart+"/../testdata/everything.yaml", "--set", "servers.replicas=1,agents.enabled=false,dns.clusterIP=")
	await("second-0", "pods", "-l=app.kubernetes.io/name=second", podNames)
}
