//go:build linux && integration

package systemd

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/manual"
)

// TestTutorial types the tutorial into the terminals of three hosts.
func TestTutorial(t *testing.T) {
	s := newSite(t, 3)
	for _, h := range s.hosts {
		h.install()
	}
	newReader(s).follow(manual.AllSteps(t, manual.Read(t, checkout+"/docs/guide/tutorial.md")))
}

// installBinary installs the result of "make build", as the manual says.
func (h *host) installBinary() {
	h.t.Helper()
	h.expect(blocks(h.t, "guide/install.md", "")[1], sourceVersion(h.t))
}

func TestDevelopmentNode(t *testing.T) {
	s := newSite(t, 1)
	s.hosts[0].installBinary()
	r := newReader(s)
	for _, block := range blocks(t, "guide/install.md", "A development node") {
		r.follow(manual.Steps(t, block))
	}
}

func TestServiceWithoutPackage(t *testing.T) {
	h := newSite(t, 1).hosts[0]
	h.installBinary()
	h.run(blocks(t, "reference/installation.md", "The systemd service")[0])
	h.expect("bash -c 'source <(meshkv completion bash); complete -p meshkv'", "^complete .* meshkv$")
	// Root can also start the agent by hand first. The service then takes over its files.
	h.run("meshkv agent --init & meshkv wait; meshkv put demo/a 1; kill $!; wait $!")
	h.expect("find /var/lib/meshkv ! -user meshkv", "^$")
	h.run("meshkv init")
	h.expect("meshkv get demo/a", "^1$")
	h.expect("systemctl is-enabled meshkv; "+unitState, `^enabled\sactive$`)
}

// TestWithoutSystemd runs the agent as another supervisor would, on a host that has no systemctl.
func TestWithoutSystemd(t *testing.T) {
	h := newSite(t, 1).hosts[0]
	h.installBinary()
	h.run("rm -r /usr/bin/systemctl /run/systemd/system")
	h.run(blocks(t, "reference/installation.md", "Without systemd")[0])
	h.expect("meshkv init", "meshkv agent --config /etc/meshkv.toml")
	h.run("meshkv agent --config /etc/meshkv.toml & meshkv wait; meshkv put demo/a 1; kill $!; wait $!")
	h.expect("find /var/lib/meshkv ! -user meshkv", "^$")
}

// TestUnattendedInstallation sets up one host at a time, as a serial playbook does, and then repeats every script. A script that
// waited for another host would time out.
func TestUnattendedInstallation(t *testing.T) {
	s := newSite(t, 5)
	recipe := blocks(t, "guide/unattended.md", "")
	createCA, onServer, onAgent, wait := "mkdir -p ~/admin; cd ~/admin; "+recipe[0], recipe[1], recipe[2], recipe[3]
	for _, h := range s.hosts {
		h.install()
	}
	admin, early, late := s.hosts[0], s.hosts[3], s.hosts[4]
	setUp := func(h *host) {
		admin.run(createCA)
		file, script := "authority.pem", onServer
		if h == early || h == late {
			file, script = "join-token", onAgent
		}
		h.run(fmt.Sprintf("cd; mkdir -p ca; cat >ca/%s <<END\n%s\nEND\n%s", file, admin.run("cat ~/admin/ca/"+file), script))
	}

	setUp(early)
	early.await(unitStatus, "enroll")
	setUp(early)
	time.Sleep(2 * time.Minute) // the agent then gives up on its servers, and systemd must restart it
	early.await("systemctl show --value --property NRestarts meshkv", "^[1-9]")
	for _, h := range []*host{s.hosts[2], s.hosts[0], s.hosts[1], late} {
		setUp(h)
	}
	for _, h := range []*host{late, early, s.hosts[0], s.hosts[1], s.hosts[2]} {
		h.run(wait)
	}
	s.createKeyspaces()
	s.write("one")

	for _, h := range s.hosts {
		pid := h.run(unitPID)
		setUp(h)
		h.run(wait)
		h.expect(unitPID, "^"+pid+"$")
		h.expect("! setpriv --reuid nobody meshkv put config/a b", "denied")
		h.expect("stat -c '%U:%G %a' /etc/meshkv.toml", "^root:meshkv 640$")
	}
	s.hosts[0].reboot()
	early.reboot()
	s.expectWhole("one")
}
