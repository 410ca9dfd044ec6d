//go:build linux && integration

package systemd

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
)

const (
	unitState  = "systemctl show --value --property ActiveState meshkv"
	unitStatus = "systemctl show --value --property StatusText meshkv"
	unitPID    = "systemctl show --value --property MainPID meshkv"
)

// newCluster installs the package on three hosts, and forms a cluster as the manual says.
func newCluster(t *testing.T) *site {
	s := newSite(t, 3)
	for _, h := range s.hosts {
		h.install()
	}
	s.follow(blocks(t, "guide/install.md", "Start the service")[0])
	s.createKeyspaces()
	return s
}

func (s *site) createKeyspaces() {
	s.t.Helper()
	s.hosts[0].run("meshkv wait --safe-to-stop; meshkv keyspace create locks --mode strong; meshkv wait --safe-to-stop")
}

// write stores an eventual and a strong key through each host, in ways that promise to survive a power loss.
func (s *site) write(value string) {
	s.t.Helper()
	for _, h := range s.hosts {
		h.run(fmt.Sprintf("meshkv put config/%s %s --durable; meshkv put locks/%[1]s %[2]s", h.name, value))
	}
}

// expectWhole waits until the cluster tolerates a failure, and checks that each host has what write has stored.
func (s *site) expectWhole(value string) {
	s.t.Helper()
	for _, h := range s.hosts {
		h.run("meshkv wait --safe-to-stop; meshkv wait --synced config")
		for _, writer := range s.hosts {
			h.expect(fmt.Sprintf("meshkv get config/%s; meshkv get locks/%[1]s", writer.name), "^"+value+`\s*`+value+"$")
		}
	}
	s.hosts[0].await("meshkv doctor", "^all is well")
}

func TestRebootAndPowerLoss(t *testing.T) {
	s := newCluster(t)
	s.hosts[1].expect("! setpriv --reuid nobody meshkv put config/a b", "denied")
	s.follow(blocks(t, "guide/install.md", "Start the service")[0]) // as configuration management would repeat it
	s.write("one")

	// A reboot, after which the address is late.
	h := s.hosts[0]
	h.shutDown()
	h.boot()
	h.await(unitStatus, "address")
	h.connect()
	s.expectWhole("one")

	s.write("two")
	for _, h := range s.hosts {
		h.run("echo lost >/var/lib/not-synced")
		h.losePower()
	}
	var kept string
	for _, h := range s.hosts {
		h.boot()
		kept += h.run("cat /var/lib/not-synced 2>/dev/null || true")
	}
	if kept == "lostlostlost" {
		t.Fatal("the power loss discarded nothing")
	}
	time.Sleep(time.Minute) // the fault: nothing can shorten it
	for _, h := range s.hosts {
		h.connect()
	}
	s.expectWhole("two")
}

// The service stays down without its data directory, until "meshkv join" replaces the server.
func TestRebootWithEmptyDisk(t *testing.T) {
	s := newCluster(t)
	s.write("one")
	h := s.hosts[2]
	h.run("systemctl stop meshkv; find /var/lib/meshkv -mindepth 1 -delete")
	h.reboot()
	h.await(unitState+"; "+unitStatus, `^failed\s.*was a member of a secured cluster`)
	h.run("meshkv join " + s.hosts[0].run("meshkv join-token --server -o raw"))
	s.expectWhole("one")

	// The protection returns with the unit, whether it is enabled before or after its start.
	const link = "/etc/systemd/system/meshkv-enrolled.target.wants/meshkv.service"
	h.run("systemctl disable --now meshkv; systemctl enable --now meshkv; test -L " + link)
	h.run("systemctl disable --now meshkv; systemctl start meshkv; test ! -L " + link)
	h.run("systemctl enable meshkv; systemctl stop meshkv; test -L " + link)

	// A host that is removed as in the tutorial may become an unsecured node on purpose.
	h.run("systemctl disable --now meshkv; find /var/lib/meshkv -mindepth 1 -delete")
	h.run("systemctl enable --now meshkv; meshkv put scratch/key value")
	h.run("test ! -e /var/lib/meshkv/security/node.pem")
}

// The start of the service would mount the disk over the new certificate and the CA's key.
func TestInitMountsDataDisk(t *testing.T) {
	h := newSite(t, 1).hosts[0]
	h.install()
	h.run("mkdir /mnt/disk; echo '/mnt/disk /var/lib/meshkv none bind' >>/etc/fstab")
	h.expect("touch /var/lib/meshkv/lock; ! meshkv init 2>&1; rm /var/lib/meshkv/lock", "would hide the node")
	h.run("meshkv init; test -e /mnt/disk/security/authority.pem; test ! -e /etc/systemd/system/meshkv.service.d/data-disk")
	h.expect("systemctl stop /var/lib/meshkv; ls -A /var/lib/meshkv", "^$")
}

// systemd does not wait for a disk that a script mounts, and the directory underneath is empty.
func TestScriptMountsDataDisk(t *testing.T) {
	h := newSite(t, 1).hosts[0]
	h.install()
	const mount = "mount --bind /mnt/disk /var/lib/meshkv"
	h.run("mkdir /mnt/disk; " + mount + "; meshkv init; meshkv put config/color blue")
	h.run("systemctl disable --now meshkv; systemctl enable meshkv; echo 'init = true' >>/etc/meshkv.toml")
	h.reboot()
	h.await("journalctl --unit meshkv", "data disk is not mounted at /var/lib/meshkv")
	h.expect("! meshkv init 2>&1", "data disk is not mounted at /var/lib/meshkv")
	h.expect("ls -A /var/lib/meshkv", "^$")
	h.run(mount)
	h.await("meshkv get config/color", "^blue$") // systemd has retried the start

	// The error names the file to delete if the disk is gone.
	h.run("systemctl stop meshkv; umount /var/lib/meshkv")
	const record = "/etc/systemd/system/meshkv.service.d/data-disk"
	h.expect("! meshkv init 2>&1", "delete "+record)
	h.run("rm " + record + "; meshkv init; test ! -e " + record)
}

func TestUpgradeFromReleasedPackage(t *testing.T) {
	s := newSite(t, 3)
	join := "init = true"
	for _, h := range s.hosts {
		h.run("dpkg --install released/dist/*.deb")
		// The last host keeps the file as it was shipped, and dpkg would replace such a file without asking.
		if h == s.hosts[2] {
			h.run("meshkv agent --join " + s.hosts[0].run("meshkv join-token --server -o raw") + " & meshkv wait; kill $!; wait $!")
		} else {
			h.run(fmt.Sprintf("echo '%s' >>/etc/meshkv.toml", join))
		}
		h.run("systemctl enable --now meshkv; meshkv wait")
		join = fmt.Sprintf("join = [%q]", s.hosts[0].run("meshkv join-token --server -o raw"))
	}
	s.hosts[1].run("chown root:root /etc/meshkv.toml; chmod 644 /etc/meshkv.toml") // as the package of 0.2.0 left it
	s.createKeyspaces()
	s.write("old")

	for _, h := range s.hosts {
		config := h.run("meshkv wait --safe-to-stop; cat /etc/meshkv.toml")
		if out := h.install(); strings.Contains(out, "DOWNGRADED") {
			t.Fatalf("the package sorts before that of the release:\n%s", out)
		}
		h.expect("meshkv wait; meshkv status", "meshkv +"+sourceVersion(t))
		h.expect("meshkv wait --safe-to-stop; cat /etc/meshkv.toml", "^"+regexp.QuoteMeta(config)+"$")
		h.expect("stat -c '%U:%G %a' /etc/meshkv.toml", "^root:meshkv 640$")
	}
	s.hosts[2].reboot()
	s.expectWhole("old")
	s.hosts[2].run("dpkg --purge meshkv; test ! -e /etc/meshkv.toml")
}

// In 0.3.0, meshkv-net.service started the agent. An upgrade keeps a running agent starting at boot, but not a stopped one.
func TestUpgradeWithOnlyNetworkEnabled(t *testing.T) {
	s := newSite(t, 2)
	running, retired := s.hosts[0], s.hosts[1]
	for _, h := range s.hosts {
		h.run("dpkg --install released/dist/*.deb; systemctl enable meshkv-net")
	}
	running.run("systemctl start meshkv")
	running.install()
	running.expect("systemctl is-enabled meshkv", "^enabled$")
	running.run("systemctl disable meshkv; dpkg --install dist/*amd64.deb") // only the first upgrade enables it
	running.expect("! systemctl is-enabled meshkv", "^disabled$")

	retired.expect("dpkg --install dist/*amd64.deb", "the agent is disabled")
	retired.expect("! systemctl is-enabled meshkv; "+unitState, `^disabled\sinactive$`)
}

// sourceVersion returns a regular expression for the version in the source.
func sourceVersion(t *testing.T) string {
	text, err := os.ReadFile(checkout + "/node/VERSION")
	must(t, err)
	return regexp.QuoteMeta(strings.TrimSpace(string(text)))
}

// TestRetiredServer replaces a server that is also a host of the container network, and then purges it.
func TestRetiredServer(t *testing.T) {
	s := newCluster(t)
	s.write("one")
	old := s.hosts[2]
	old.run("echo MESHKV_RUNTIME=cni >/etc/default/meshkv-net; meshkv net init 10.42.0.0/16; systemctl enable --now meshkv-net")
	old.run("systemctl start meshkv-backup; test -s /var/lib/meshkv-backup/*.backup")
	const network = "ls /etc/cni/net.d /sys/class/net; iptables-save"
	old.await(network, "(?s)10-meshkv.conflist.*meshkv-vx.*MESHKV-FORWARD")

	old.run("meshkv wait --safe-to-stop; systemctl disable --now meshkv")
	replacement := s.add()
	replacement.install()
	replacement.run("meshkv join --name host-3 " + s.hosts[0].run("meshkv join-token --server -o raw"))
	replacement.run("meshkv wait --safe-to-stop")
	const address = "meshkv members | grep host-3"

	// A disabled agent stays down. systemd queues all jobs of a boot at once.
	old.shutDown()
	old.boot()
	old.connect()
	old.expect("systemctl list-jobs meshkv.service; "+unitState, `^No jobs.*\sinactive$`)

	// If the old server is started anyway while its replacement is down, it exits, and systemd leaves it at that.
	replacement.run("systemctl stop meshkv")
	old.run("systemctl start --no-block meshkv")
	old.await("systemctl show --property ActiveState,ExecMainStatus meshkv | sort", `^ActiveState=failed\sExecMainStatus=4$`)
	replacement.run("systemctl start meshkv; meshkv wait --safe-to-stop")
	s.hosts[0].await(address, `^host-3 +alive +10\.0\.0\.4:.*$`)
	replacement.expect("meshkv get locks/host-3", "^one$")

	old.run("apt-get remove --yes meshkv; test -d /var/lib/meshkv/security; test -e /etc/meshkv.toml")
	old.expect(blocks(t, "guide/install.md", "Uninstall")[0], "force-leave")
	old.expect("find /etc /usr /var/lib -name '*meshkv*' ! -path /etc/default/meshkv-net -o -user meshkv", "^/var/lib/meshkv-backup$")
	old.expect("stat -c %U /var/lib/meshkv-backup/*.backup", "^root$")
	if left := old.run(network); strings.Contains(strings.ToLower(left), "meshkv") {
		t.Errorf("purging left parts of the container network:\n%s", left)
	}
}

// TestOneHost checks the package's contents, and the service with every optional feature in the unit's sandbox.
func TestOneHost(t *testing.T) {
	h := newSite(t, 1).hosts[0]
	h.install()
	h.expect(unitState, "^inactive$")
	h.expect("meshkv version -o raw", "^"+sourceVersion(t)+`($|\+)`)
	h.expect("dpkg-query --show --showformat '${Version}' meshkv", "^"+sourceVersion(t)+`~\d{10}\b`)
	h.run("dpkg --compare-versions $(dpkg-deb --field dist/*amd64.deb Version) gt 0.5.0") // a package from a tag
	h.run("cd /usr/share; ls doc/meshkv/copyright meshkv/monitoring/alerts.yaml meshkv/monitoring/dashboard.json man/man1/meshkv-agent.1.gz")
	h.run("cd /usr/share/doc/meshkv; ls README.md docs/reference/cli.md docs/images/architecture.svg && meshkv --help | grep -x \"Manual: $PWD/README.md\"")
	h.expect("cmp packaging/meshkv.toml /etc/meshkv.toml; stat -c '%U:%G %a' /etc/meshkv.toml", "^root:meshkv 640$")
	h.expect("systemd-analyze verify --man=no /usr/lib/systemd/system/meshkv*", "^$")

	h.run(`groupadd operators; usermod --append --groups operators meshkv
cat >/etc/meshkv.toml <<END
name = "db-2"
data-dir = "/mnt/meshkv"
socket-group = "operators"
etcd = "127.0.0.1:2379"
redis = "127.0.0.1:6379"
consul = "127.0.0.1:8500"
dns = "127.0.0.1:53"
max-memory = "1GiB"
END`)
	h.expect("! meshkv agent --check --config /etc/meshkv.toml", "CAP_NET_BIND_SERVICE")
	h.run("sed -i s/:53/:8600/ /etc/meshkv.toml; meshkv init")
	h.expect("meshkv members -o raw; find /mnt/meshkv ! -user meshkv", "^db-2.*$")
	h.run(`cd /tmp; meshkv keyspace create locks --mode strong; meshkv put locks/a 1; meshkv debug --out debug.tar.gz
meshkv token app --read locks; meshkv join-token; systemctl start meshkv-backup; test -s /var/lib/meshkv-backup/*.backup`)

	const nobody, members = "setpriv --reuid nobody --regid nogroup ", " meshkv members --addr unix:///mnt/meshkv/meshkv.sock"
	h.expect(nobody+"--groups operators"+members, "db-2")
	h.expect("! "+nobody+"--clear-groups"+members, "denied")
	h.expect("! "+nobody+"--groups operators ls /mnt/meshkv/security", "denied")

	pid := h.run(unitPID)
	h.run(`echo 'log-level = "debug"' >>/etc/meshkv.toml; systemctl reload meshkv`)
	h.expect("echo 'broken =' >>/etc/meshkv.toml; ! systemctl reload meshkv", "failed")
	h.expect(unitPID, "^"+pid+"$")

	// systemd keeps restarting an agent that cannot start, beyond its default limit of five starts.
	h.expect("dpkg --install dist/*amd64.deb", "the agent has not started again")
	h.await("systemctl show --value --property NRestarts meshkv", `^([6-9]|\d\d+)$`)
	h.run("sed -i /broken/d /etc/meshkv.toml")
	h.await("meshkv get locks/a", "^1$")
	h.await("systemctl show --value --property WatchdogTimestampMonotonic meshkv", "^[1-9]")

	// An agent that waits to be enrolled says so, and does not block an installation.
	token := strings.Replace(h.run("meshkv join-token -o raw"), "@10.0.0.1", "@10.0.0.9", 1)
	h.run("dpkg --purge meshkv; test ! -e /etc/systemd/system/meshkv.service.d; getent passwd $(stat -c %u /mnt/meshkv)")
	h.install()
	h.run(fmt.Sprintf("echo 'join = [%q]' >>/etc/meshkv.toml; systemctl start --no-block meshkv", token))
	h.await(unitStatus, `10\.0\.0\.9.*enroll`)
	if out := h.run("dpkg --install dist/*amd64.deb"); strings.Contains(out, "meshkv: ") {
		t.Errorf("the installation waited for the agent:\n%s", out)
	}
	h.await(unitStatus, "enroll")
}
