//go:build linux && integration

package containers

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
)

// imageScript creates the only image: a static busybox.
const imageScript = `set -e
mkdir -p /run/rootfs/bin /run/rootfs/etc /etc/containers
cp "$(command -v busybox)" /run/rootfs/bin/
for applet in sh sleep ping; do ln -sf busybox /run/rootfs/bin/$applet; done
tar -C /run/rootfs -cf /run/image.tar .
printf '[containers]\ndefault_ulimits=[]\n[engine]\ncgroup_manager="cgroupfs"\nevents_logger="file"\nruntime="runc"\n[network]\nnetwork_backend="netavark"\n' >/etc/containers/containers.conf
printf '[storage]\ndriver="vfs"\nrunroot="/run/containers/storage"\ngraphroot="/var/lib/containers/storage"\n' >/etc/containers/storage.conf
printf 'disabled_plugins = ["cri"]\n' >/run/containerd.toml`

// startEngine starts the host's container runtime. On a CNI host that is containerd.
func (h *host) startEngine() {
	h.run("sh", "-c", imageScript)
	ready := []string{h.runtime, "import", "/run/image.tar", "localhost/box"}
	switch h.runtime {
	case containernet.Docker:
		h.start("engine", "dockerd", "--storage-driver", "vfs", "--cgroup-parent", os.Getenv(cgroupEnv), "--exec-opt", "native.cgroupdriver=cgroupfs")
	case containernet.Podman:
		h.run("mkdir", "-p", "/run/podman")
		h.start("engine", "podman", "system", "service", "--time", "0")
		await(h.t, func() error { _, err := os.Stat(h.path("/run/podman/podman.sock")); return err })
	default:
		h.start("engine", "containerd", "--config", "/run/containerd.toml")
		ready = []string{"ctr", "version"}
	}
	await(h.t, func() error { _, err := h.try(ready...); return err })
}

// A container is a running container.
type container struct {
	host *host
	name string // in DNS
	id   string // in the runtime
	ns   netlab.Namespace
	addr netip.Addr
}

// runContainer starts a container as the guide describes.
func (h *host) runContainer(name string) *container {
	h.t.Helper()
	c := &container{host: h, name: name, id: name, ns: newNamespace()}
	resolver, cgroup := h.record().Gateway().String(), os.Getenv(cgroupEnv)
	var pid string
	if h.runtime == containernet.CNI {
		c.name = "default-" + name // ctr prefixes its namespace
		await(h.t, func() error { _, err := os.Stat(h.path("/etc/cni/net.d/10-meshkv.conflist")); return err })
		must(h.t, os.WriteFile(h.path("/run/rootfs/etc/resolv.conf"), []byte("nameserver "+resolver+"\n"), 0o644))
		h.run("ctr", "run", "-d", "--null-io", "--cni", "--cgroup", cgroup+"/"+c.ns.Name, "--pid-file", "/run/pid", "--rootfs", "/run/rootfs", name, "/bin/sleep", "3600")
		pid = h.run("cat", "/run/pid")
	} else {
		await(h.t, func() error { _, err := h.try(h.runtime, "network", "inspect", "meshkv"); return err })
		h.run(h.runtime, "run", "-d", "--network", "meshkv", "--dns", resolver, "--name", name,
			"--pull", "never", "--cap-add", "NET_RAW", "--cgroup-parent", cgroup, "localhost/box", "/bin/sleep", "3600")
		pid = h.run(h.runtime, "inspect", "-f", "{{.State.Pid}}", name)
	}
	// Name the container's network namespace, so that the test can open sockets in it.
	file := "/run/netns/" + c.ns.Name
	must(h.t, os.WriteFile(file, nil, 0o600))
	must(h.t, unix.Mount(h.path("/proc/"+pid+"/ns/net"), file, "", unix.MS_BIND, ""))
	must(h.t, c.ns.Do(func() error {
		conn, err := net.Dial("udp4", resolver+":53") // sends nothing
		if err == nil {
			c.addr = conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr()
			err = conn.Close()
		}
		return err
	}))
	return c
}

func (c *container) remove() {
	must(c.host.t, c.ns.Delete())
	c.host.run(c.host.runtime, "kill", c.id)
	await(c.host.t, func() error { _, err := c.host.try(c.host.runtime, "rm", "-f", c.id); return err })
}

// ping runs ping in the container, with a packet that fills the MTU.
func (c *container) ping(name string) error {
	exec := []string{c.host.runtime, "exec", c.id}
	if c.host.runtime == containernet.CNI {
		exec = []string{"ctr", "task", "exec", "--exec-id", newNamespace().Name, c.id}
	}
	_, err := c.host.try(append(exec, "/bin/ping", "-c", "1", "-W", "5", "-s", fmt.Sprint(overlayMTU-28), name)...)
	return err
}

// awaitNames waits until c and each of the others can ping each other by name.
func (c *container) awaitNames(others ...*container) {
	c.host.t.Helper()
	for _, other := range others {
		await(c.host.t, func() error { return c.ping(other.name) })
		await(c.host.t, func() error { return other.ping(c.name) })
	}
}

// connect opens a TCP connection between two namespaces, and returns both ends.
func connect(t testing.TB, from, to netlab.Namespace, addr netip.Addr) (client, server net.Conn) {
	t.Helper()
	var l net.Listener
	must(t, to.Do(func() (err error) { l, err = net.Listen("tcp4", addr.String()+":0"); return err }))
	defer l.Close()
	client, err := from.DialContext(t.Context(), "tcp4", l.Addr().String())
	must(t, err)
	server, err = l.Accept()
	must(t, err)
	t.Cleanup(func() { client.Close(); server.Close() })
	return client, server
}

// expectSource checks which source address the receiver of a connection sees, and that
// the connection carries segments of full size.
func expectSource(t testing.TB, from *container, to netlab.Namespace, addr, want netip.Addr) {
	t.Helper()
	client, server := connect(t, from.ns, to, addr)
	if got := server.RemoteAddr().String(); !strings.HasPrefix(got, want.String()+":") {
		t.Errorf("%v sees %s as %s, want %v", addr, from.name, got, want)
	}
	go client.Write(make([]byte, 1<<20))
	server.SetDeadline(time.Now().Add(awaitTimeout))
	_, err := io.CopyN(io.Discard, server, 1<<20)
	must(t, err)
}

// A flow pings an address ten times per second, with packets that fill the MTU.
type flow struct {
	name string
	stop chan struct{}
	wg   sync.WaitGroup

	mu       sync.Mutex // protects the fields below
	sent     int
	received map[int]time.Time // by sequence number
}

func startFlow(from *container, to netip.Addr) *flow {
	t, f := from.host.t, &flow{name: fmt.Sprint(from.name, " to ", to), stop: make(chan struct{}), received: map[int]time.Time{}}
	var conn *icmp.PacketConn
	must(t, from.ns.Do(func() (err error) { conn, err = icmp.ListenPacket("ip4:icmp", "0.0.0.0"); return err }))
	t.Cleanup(func() { conn.Close() })
	id := int(namespaces.Add(1))
	go func() {
		for buf := make([]byte, overlayMTU); ; {
			n, _, err := conn.ReadFrom(buf)
			if err != nil {
				return
			}
			if m, err := icmp.ParseMessage(1, buf[:n]); err == nil && m.Type == ipv4.ICMPTypeEchoReply && m.Body.(*icmp.Echo).ID == id {
				f.mu.Lock()
				f.received[m.Body.(*icmp.Echo).Seq] = time.Now()
				f.mu.Unlock()
			}
		}
	}()
	f.wg.Go(func() {
		for {
			packet, _ := (&icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &icmp.Echo{ID: id, Seq: f.sent, Data: make([]byte, overlayMTU-28)}}).Marshal(nil)
			conn.WriteTo(packet, &net.IPAddr{IP: to.AsSlice()}) // an error counts as a lost ping
			f.mu.Lock()
			f.sent++
			f.mu.Unlock()
			select {
			case <-time.After(100 * time.Millisecond):
			case <-f.stop:
				return
			case <-t.Context().Done():
				return
			}
		}
	})
	return f
}

// finish stops the flow, and waits for the reply to its last ping. It returns the number
// of pings without a reply.
func (f *flow) finish(t testing.TB) (lost int) {
	t.Helper()
	close(f.stop)
	f.wg.Wait()
	await(t, func() error {
		f.mu.Lock()
		defer f.mu.Unlock()
		if lost = f.sent - len(f.received); f.received[f.sent-1].IsZero() {
			return fmt.Errorf("%s: no reply to the last ping", f.name)
		}
		return nil
	})
	t.Logf("%s: %d of %d pings lost", f.name, lost, f.sent)
	return lost
}

// firstReplyAfter waits for a reply after since, and returns how long that took.
func (f *flow) firstReplyAfter(t testing.TB, since time.Time) (delay time.Duration) {
	await(t, func() error {
		f.mu.Lock()
		defer f.mu.Unlock()
		for _, at := range f.received {
			if d := at.Sub(since); d > 0 && (delay == 0 || d < delay) {
				delay = d
			}
		}
		if delay == 0 {
			return fmt.Errorf("%s: no reply", f.name)
		}
		return nil
	})
	return delay
}

func expectNoLoss(t testing.TB, flows ...*flow) {
	t.Helper()
	for _, f := range flows {
		if lost := f.finish(t); lost > 0 {
			t.Errorf("%s lost %d pings", f.name, lost)
		}
	}
}
