//go:build linux && integration

package containers

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
)

const (
	testRange  = "10.42.0.0/16"
	overlayMTU = 1450
	// awaitTimeout is generous, because the machine may be busy.
	awaitTimeout = 2 * time.Minute
)

// gateway is the hosts' default gateway and resolver, and stands for the outside.
var gateway = netip.MustParseAddr("198.51.100.254")

var namespaces atomic.Int32

func newNamespace() netlab.Namespace {
	return netlab.Namespace{Name: fmt.Sprint("ns", namespaces.Add(1))}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// await waits until check succeeds.
func await(t testing.TB, check func() error) {
	t.Helper()
	must(t, agents.Await(context.Background(), awaitTimeout, "the hosts", func(context.Context) error { return check() }))
}

// A site is a switch with hosts and a gateway.
type site struct {
	t       testing.TB
	sw      netlab.Switch
	outside netlab.Namespace
	router  netip.Addr // the address of outside, which ends in 254
	hosts   []*host
}

func newSite(t testing.TB) *site {
	s := &site{t: t, sw: netlab.Switch{Namespace: newNamespace()}, outside: newNamespace(), router: gateway}
	must(t, s.sw.Create())
	must(t, s.outside.Create())
	must(t, s.sw.Plug(netlab.Port{Name: "outside", Inside: s.outside, Link: "eth0", Addr: netip.PrefixFrom(gateway, 24)}))
	resolver := &dns.Server{Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		r := new(dns.Msg).SetReply(q)
		if question := q.Question[0]; question.Name != "outside.test." && question.Name != "nas." && !strings.HasSuffix(question.Name, ".wildcard.test.") {
			r.Rcode = dns.RcodeNameError
		} else if question.Qtype == dns.TypeA {
			r.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: question.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: gateway.AsSlice()}}
		}
		w.WriteMsg(r)
	})}
	must(t, s.outside.Do(func() (err error) {
		resolver.PacketConn, err = net.ListenPacket("udp4", gateway.String()+":53")
		return err
	}))
	go resolver.ActivateAndServe()
	t.Cleanup(func() { resolver.PacketConn.Close() })
	return s
}

// A host is a simulated machine. Only its disk survives a reboot.
type host struct {
	t       testing.TB
	site    *site
	name    string
	runtime string
	addr    netip.Addr
	disk    string
	flags   []string // of the agent

	ns            netlab.Namespace
	init          *exec.Cmd // holds the mount and PID namespaces; nil while the host is off
	agent, daemon *proc
	procs         []*proc
}

// addBare boots a host without an agent.
func (s *site) addBare(name, runtime string) *host {
	addr := s.router.As4()
	addr[3] = byte(len(s.hosts) + 1)
	h := &host{t: s.t, site: s, name: name, runtime: runtime, addr: netip.AddrFrom4(addr), disk: s.t.TempDir()}
	s.hosts = append(s.hosts, h)
	s.t.Cleanup(func() {
		h.powerOff()
		if s.t.Failed() {
			logs, _ := filepath.Glob(filepath.Join(h.disk, "*.log"))
			for _, path := range logs {
				s.t.Logf("end of %s on %s:\n%s", filepath.Base(path), name, agents.Tail(path))
			}
		}
	})
	h.boot()
	return h
}

// add boots a host and starts its agent. The first host is the server of a secured
// cluster, which the others join.
func (s *site) add(name, runtime string) *host {
	h := s.addBare(name, runtime)
	h.flags = []string{"--name", name, "--advertise", h.addr.String() + ":7950", "--init"}
	if server := s.hosts[0]; h != server {
		h.flags[4] = "--join=" + server.run("meshkv", "join-token", "-o", "raw")
	}
	h.startAgent()
	await(s.t, func() error { _, err := h.try("meshkv", "wait"); return err })
	return h
}

// mountScript gives a host its own file systems, and makes the sysctls that belong to no
// namespace read-only. Its arguments are the host's disk and resolver.
const mountScript = `set -e
mount --make-rprivate /
mount -t proc proc /proc
for dir in kernel vm fs; do mount -o bind,ro /proc/sys/$dir /proc/sys/$dir; done
for dir in /run /opt /dev/shm /var/tmp; do mount -t tmpfs tmpfs $dir; done
mkdir -p /run/cgroup /run/etc /run/work /opt/cni /opt/bin "$1/lib"
mount --rbind /sys/fs/cgroup /run/cgroup
mount -t sysfs sysfs /sys
mount --move /run/cgroup /sys/fs/cgroup
mount -t overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/work overlay /etc
mount --bind "$1/lib" /var/lib
rm -rf /etc/resolv.conf /etc/cni /etc/docker
echo "nameserver $2" >/etc/resolv.conf
ln -s /usr/lib/cni /opt/cni/bin
ln -s "$MESH_BINARY" /opt/bin/meshkv`

// bootScript is a host's first process. It reaps orphans like init.
const bootScript = mountScript + `
echo booted
while :; do sleep 3600 & wait; done`

func (h *host) boot() {
	h.ns = newNamespace()
	must(h.t, h.ns.Create())
	mac := net.HardwareAddr(append([]byte{2, 0}, h.addr.AsSlice()...))
	must(h.t, h.site.sw.Plug(netlab.Port{Name: h.name, Inside: h.ns, Link: "eth0", Addr: netip.PrefixFrom(h.addr, 24), MAC: mac, Gateway: h.site.router}))
	h.init = exec.Command("sh", "-c", bootScript, "init", h.disk, gateway.String())
	h.init.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNS | unix.CLONE_NEWPID}
	h.init.Stderr = os.Stderr
	out, err := h.init.StdoutPipe()
	must(h.t, err)
	must(h.t, h.ns.Do(h.init.Start))
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		h.t.Fatalf("boot %s: %v", h.name, err)
	}
}

// powerOff kills all processes of the host, and discards its kernel state.
func (h *host) powerOff() {
	if h.init == nil {
		return
	}
	must(h.t, netlab.Unplug(h.site.sw.Namespace, h.name))
	h.init.Process.Kill()
	h.init.Wait()
	for _, p := range h.procs {
		<-p.done
	}
	h.init, h.procs = nil, nil
	must(h.t, h.ns.Delete())
}

// path returns the path of one of the host's files, as the test sees it.
func (h *host) path(file string) string {
	return fmt.Sprintf("/proc/%d/root%s", h.init.Process.Pid, file)
}

// launch starts a command on the host. It cannot use [agents.Start], because a child with a
// parent-death signal kills itself if its parent is outside its PID namespace.
func (h *host) launch(args []string, configure func(*exec.Cmd)) (*exec.Cmd, error) {
	pid := h.init.Process.Pid
	cmd := exec.Command("nsenter", append([]string{fmt.Sprintf("--mount=/proc/%d/ns/mnt", pid)}, args...)...)
	cmd.Env = []string{"PATH=/opt/bin:" + os.Getenv("PATH"), "HOME=/run"}
	configure(cmd)
	return cmd, h.ns.Do(func() error {
		f, err := os.Open(fmt.Sprintf("/proc/%d/ns/pid", pid))
		if err != nil {
			return err
		}
		defer f.Close()
		if err := unix.Setns(int(f.Fd()), unix.CLONE_NEWPID); err != nil {
			return err
		}
		return cmd.Start()
	})
}

// try runs a command and returns its standard output. An error includes all output.
func (h *host) try(args ...string) (string, error) {
	var stdout, stderr bytes.Buffer
	cmd, err := h.launch(args, func(cmd *exec.Cmd) { cmd.Stdout, cmd.Stderr = &stdout, &stderr })
	if err == nil {
		err = cmd.Wait()
	}
	if err != nil {
		err = fmt.Errorf("%s: %s: %w: %s%s", h.name, strings.Join(args, " "), err, &stdout, &stderr)
	}
	return strings.TrimSpace(stdout.String()), err
}

func (h *host) run(args ...string) string {
	h.t.Helper()
	out, err := h.try(args...)
	must(h.t, err)
	return out
}

// fails checks that a command exits with the given code, and prints the text.
func (h *host) fails(code int, text string, args ...string) error {
	_, err := h.try(args...)
	_, output, exited := strings.Cut(fmt.Sprint(err), fmt.Sprintf("exit status %d:", code))
	if !exited || !strings.Contains(output, text) {
		return fmt.Errorf("%s: got %v, want exit code %d and %q", args, err, code, text)
	}
	return nil
}

// A proc is a background process.
type proc struct {
	cmd  *exec.Cmd
	done chan struct{}
}

func (h *host) start(log string, args ...string) *proc {
	f, err := os.OpenFile(filepath.Join(h.disk, log+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	must(h.t, err)
	defer f.Close()
	cmd, err := h.launch(args, func(cmd *exec.Cmd) { cmd.Stdout, cmd.Stderr = f, f })
	must(h.t, err)
	p := &proc{cmd, make(chan struct{})}
	h.procs = append(h.procs, p)
	go func() { cmd.Wait(); close(p.done) }()
	return p
}

func (p *proc) stop(signal syscall.Signal) {
	p.cmd.Process.Signal(signal)
	<-p.done
}

func (h *host) startAgent() {
	h.agent = h.start("agent", append([]string{"meshkv", "agent"}, h.flags...)...)
}

func (h *host) startDaemon() {
	h.daemon = h.start("net", "meshkv", "net", "run", "--runtime", h.runtime)
}

// initNetwork runs "net init". The command is idempotent, and may time out on a busy machine.
func (h *host) initNetwork() {
	h.t.Helper()
	await(h.t, func() error { _, err := h.try("meshkv", "net", "init", testRange); return err })
}

// plugEndpoint stands in for a runtime: it creates the bridge with the given address, and
// attaches a namespace that has the next address.
func (h *host) plugEndpoint(bridge netip.Addr) (netlab.Namespace, netip.Addr) {
	h.run("sh", "-ec", fmt.Sprintf("ip link add %s up type bridge; ip addr add %v/24 dev %[1]s", containernet.BridgeName, bridge))
	ns, addr := newNamespace(), bridge.Next()
	must(h.t, ns.Create())
	must(h.t, netlab.Plug(h.ns, containernet.BridgeName, netlab.Port{Name: "veth", Inside: ns, Link: "eth0", Addr: netip.PrefixFrom(addr, 24), MTU: overlayMTU, Gateway: bridge}))
	return ns, addr
}

// state returns the host's stored record.
func (h *host) state() (containernet.Host, error) {
	s, err := containernet.LoadState(filepath.Join(h.disk, "lib/meshkv-net"))
	return s.Host, err
}

// record waits until the host has a subnet.
func (h *host) record() (r containernet.Host) {
	h.t.Helper()
	await(h.t, func() (err error) { r, err = h.state(); return err })
	return r
}

// awaitHealthy waits until "net status" finds no problem on any of the hosts, and lists
// exactly that many.
func awaitHealthy(t testing.TB, hosts ...*host) {
	t.Helper()
	for _, h := range hosts {
		await(t, func() error {
			out, err := h.try("meshkv", "net", "status", "-o", "raw")
			if err != nil {
				_, err = h.try("meshkv", "net", "status")
				return fmt.Errorf("not healthy: %w", err)
			}
			if strings.Count(out, "\tok") != len(hosts)-1 || !strings.Contains(out, "\tself") {
				return fmt.Errorf("%s does not reach exactly %d peers:\n%s", h.name, len(hosts)-1, out)
			}
			return nil
		})
	}
}
