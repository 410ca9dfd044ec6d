//go:build integration

package etcd

import (
	"os/exec"
	"testing"
)

// TestNPMClient runs the JavaScript client etcd3. Install it with "npm ci" from the
// files in the npm directory, and set NODE_PATH to its location.
func TestNPMClient(t *testing.T) {
	if out, err := exec.Command("node", "-e", "require('etcd3')").CombinedOutput(); err != nil {
		t.Skipf("SKIPPED, NOT TESTED: the npm package etcd3 is not installed: %v %.200s", err, out)
	}
	onBoth(t, func(t *testing.T, c *cluster) {
		if out, err := command(t, "", "node", append([]string{"npm/etcd3.js"}, c.endpoints...)...); err != nil {
			t.Error(err, out)
		}
	})
}

// TestPythonClients runs the Python clients from Debian's packages, which only the
// system Python can import.
func TestPythonClients(t *testing.T) {
	const python = "/usr/bin/python3"
	if out, err := exec.Command(python, "-c", "import etcd3, etcd3gw").CombinedOutput(); err != nil {
		t.Skipf("SKIPPED, NOT TESTED: install python3-etcd3 and python3-etcd3gw: %v %.200s", err, out)
	}
	onBoth(t, func(t *testing.T, c *cluster) {
		if out, err := command(t, "", python, "-B", "python/clients.py", c.endpoints[0]); err != nil {
			t.Error(err, out)
		}
	})
}
