// Package helm_test checks the Helm chart. The tests in compat/kubernetes also run it under a kubelet.
package helm_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/meshkv/meshkv/internal/testutil/gosource"
)

// helm runs Helm, and returns its standard output, or an error with its standard error.
func helm(t *testing.T, args ...string) ([]byte, error) {
	t.Helper()
	if _, err := exec.LookPath("helm"); err != nil {
		t.Skip("SKIPPED, NOT TESTED: helm is missing; .ci/tools installs it")
	}
	gosource.DependOn(t, ".")
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), "helm", args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = errors.Join(err, errors.New(stderr.String()))
	}
	return out, err
}

// objectsByName decodes a stream of YAML documents, and keys them by kind and name. It removes how
// the chart and the manifests each get around the immutability of a Job.
func objectsByName(t *testing.T, text []byte) map[string]map[string]any {
	t.Helper()
	objects := make(map[string]map[string]any)
	for d := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var o map[string]any
		err := d.Decode(&o)
		if errors.Is(err, io.EOF) {
			return objects
		}
		check(t, err)
		metadata := o["metadata"].(map[string]any)
		if o["kind"] == "Job" {
			metadata["name"] = "setup"
			delete(o["spec"].(map[string]any), "ttlSecondsAfterFinished")
		}
		objects[fmt.Sprint(o["kind"], " ", metadata["name"])] = o
	}
}

func TestLint(t *testing.T) {
	for _, values := range []string{"--set=image=meshkv", "--values=testdata/everything.yaml", "--set=image=meshkv,servers.replicas=1,agents.enabled=false"} {
		if out, err := helm(t, "lint", "--strict", "meshkv", values); err != nil {
			t.Errorf("%s: %v\n%s", values, err, out)
		}
	}
}

func TestInvalidValuesAreRejected(t *testing.T) {
	for values, want := range map[string]string{
		"servers.replicas=3":              "set image to",
		"image=meshkv,servers.replicas=2": "/servers/replicas",
		"image=meshkv,dns.enable=true":    "'enable' not allowed",
	} {
		if _, err := helm(t, "template", "meshkv", "./meshkv", "--set", values); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got the error %v, want one with %q", values, err, want)
		}
	}
}

// Secrets and directories that the user has chosen are left to the user.
func TestOwnSecretsAndDirectory(t *testing.T) {
	for values, absent := range map[string][]string{
		"authoritySecret=ca":    {"secrets"},
		"joinSecret=token":      {"secrets"},
		"agents.hostPath=/data": {"MESHKV_DATA_DIR"},
		"setup.enabled=false":   {"MESHKV_DATA_DIR", "Job", "rbac"},
	} {
		rendered, err := helm(t, "template", "meshkv", "./meshkv", "--set=image=meshkv,"+values)
		check(t, err)
		for _, text := range absent {
			if bytes.Contains(rendered, []byte(text)) {
				t.Errorf("%s: the output contains %q", values, text)
			}
		}
	}
}

// A GitOps tool renders the chart without access to the cluster, and may keep an old image.
func TestOldImageGetsNoNewCommands(t *testing.T) {
	for image, old := range map[string]bool{"meshkv:0.4.0": true, "host:5000/meshkv:v0.4.1@sha256:00": true, "meshkv:0.5.0": false, "meshkv:0.40.0": false} {
		rendered, err := helm(t, "template", "meshkv", "./meshkv", "--set=image="+image)
		check(t, err)
		objectsByName(t, rendered)
		for text, want := range map[string]bool{"kubernetes-setup": !old, "kubernetes-pre-stop": !old, "--safe-to-stop": old, "dataDir: /data": old} {
			if got := bytes.Contains(rendered, []byte(text)); got != want {
				t.Errorf("%s: the output contains %q: got %t, want %t", image, text, got, want)
			}
		}
	}
}

// The manifests in packaging/kubernetes are the chart with its default values.
func TestManifestsEqualTheChart(t *testing.T) {
	rendered, err := helm(t, "template", "meshkv", "./meshkv", "--set=image=meshkv")
	check(t, err)
	servers, err := os.ReadFile("../kubernetes/servers.yaml")
	check(t, err)
	agents, err := os.ReadFile("../kubernetes/agents.yaml")
	check(t, err)
	chart, manifests := objectsByName(t, rendered), objectsByName(t, bytes.Join([][]byte{servers, agents}, []byte("---\n")))
	if len(chart) != len(manifests) {
		t.Errorf("the chart has %d objects, and the manifests have %d", len(chart), len(manifests))
	}
	for name, o := range manifests {
		if !reflect.DeepEqual(chart[name], o) {
			t.Errorf("the %v differs:\n    chart: %v\nmanifests: %v", name, chart[name], o)
		}
	}
}
