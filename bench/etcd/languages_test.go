//go:build integration

package etcd

import (
	"os/exec"
	"testing"
)

// TestNPMClient runs the client of JavaScript, which `npm ci` installs by the files in npm. NODE_PATH says where.
func TestNPMClient(t *testing.T) {
	if out, err := exec.Command("node", "-e", "require('etcd3')").CombinedOutput(); err != nil {
		t.Skipf("SKIPPED, NOT TESTED: there is no etcd3 for node: %v %.200s", err, out)
	}
	onBoth(t, func(t *testing.T, c *cluster) {
		if out, err := command(t, "", "node", append([]string{"npm/etcd3.js"}, c.endpoints...)...); err != nil {
			t.Error(err, out)
		}
	})
}

// TestPythonClients runs those of Debian, which its own Python finds.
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
