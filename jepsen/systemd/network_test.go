//go:build linux && integration

package systemd

import (
	"bytes"
	"os"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"
)

const payload = "payload that must be encrypted"

// engineScript installs a stand-in for Docker. Like Docker, it restarts a container before it reports that it has
// started. That container sends datagrams to a container of another host.
const engineScript = `cat >/usr/local/bin/engine <<'EOF'
#!/bin/bash -e
until grep -q 1 /proc/sys/net/ipv4/ip_forward; do sleep 0.1; done
ip neigh replace 10.0.0.254 lladdr 02:00:00:00:00:fe dev eth0
ip link add meshkv0 up type bridge
ip addr add 10.42.0.1/24 dev meshkv0
ip netns add app
ip link add name port master meshkv0 up type veth peer name eth0 netns app
nsenter --net=/run/netns/app bash -ec 'ip link set eth0 up; ip addr add 10.42.0.2/24 dev eth0; ip route add default via 10.42.0.1
until echo >/dev/udp/10.42.0.1/9; ip neigh | grep -q REACHABLE; do sleep 0.1; done
for i in 1 2 3; do echo "` + payload + `" >/dev/udp/10.42.1.2/9; done'
EOF
chmod +x /usr/local/bin/engine
printf '[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/usr/local/bin/engine\n[Install]\nWantedBy=multi-user.target\n' >/etc/systemd/system/docker.service
systemctl enable docker`

// capture counts the packets on the site's switch that contain the payload.
func (s *site) capture() *atomic.Int64 {
	const everyProtocol = unix.ETH_P_ALL << 8 // in network byte order
	var fd int
	must(s.t, s.sw.Do(func() (err error) {
		fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, everyProtocol)
		return err
	}))
	f, matching := os.NewFile(uintptr(fd), "capture"), new(atomic.Int64)
	s.t.Cleanup(func() { f.Close() })
	go func() {
		for buf := make([]byte, 1<<16); ; {
			n, err := f.Read(buf)
			if err != nil {
				return
			} else if bytes.Contains(buf[:n], []byte(payload)) {
				matching.Add(1)
			}
		}
	}()
	return matching
}

// The engine restarts its containers before "net run" starts.
func TestNoClearTextAtBoot(t *testing.T) {
	s := newSite(t, 1)
	h := s.hosts[0]
	h.install()
	h.run(`meshkv init; meshkv net init 10.42.0.0/16 --tunnel wireguard
printf 'MESHKV_RUNTIME=cni\nMESHKV_REQUIRE_WIREGUARD=true\n' >/etc/default/meshkv-net; systemctl enable --now meshkv-net`)
	h.await("meshkv net create shop", "ready on 1 of 1")
	h.run(engineScript)
	leaksAtBoot := func() int64 {
		readable := s.capture()
		h.reboot()
		// Docker would do this, but systemd-nspawn mounts the file read-only.
		must(t, h.ns.Do(func() error { return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0) }))
		h.await("systemctl is-active meshkv-net", "^active$") // it starts after the engine
		h.run("systemctl is-active docker || { journalctl --no-pager --unit docker; false; }")
		return readable.Load()
	}
	if n := leaksAtBoot(); n > 0 {
		t.Errorf("%d packets on the switch contain the payload", n)
	}
	h.expect("systemctl is-active meshkv-net-guard", "^active$")
	h.run("systemctl mask meshkv-net-guard")
	if leaksAtBoot() == 0 {
		t.Error("the capture finds no clear text even without the guard")
	}
}
