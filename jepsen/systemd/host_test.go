//go:build linux && integration

package systemd

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/manual"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A site is a switch with the hosts of the manual: host-N has the address 10.0.0.N.
type site struct {
	t      *testing.T
	sw     netlab.Switch
	hosts  []*host
	tokens map[string]string // latest TOKEN@HOST that a command has printed, by prefix such as "mkvs_"
}

// newSite boots n fresh hosts.
func newSite(t *testing.T, n int) *site {
	t.Parallel()
	s := &site{t: t, sw: netlab.Switch{Namespace: netlab.Namespace{Name: t.Name()}}, tokens: make(map[string]string)}
	must(t, s.sw.Create())
	for range n {
		s.add()
	}
	return s
}

var (
	prompt    = regexp.MustCompile(`(?m)^host-(\d)\$ (.+)`)
	joinToken = regexp.MustCompile(`(mkv[a-z]_)\S+@\S+`)
)

// follow runs the commands of a console block of the manual, each of which must succeed. It replaces a shortened join token
// with the latest one of its kind.
func (s *site) follow(block string) {
	s.t.Helper()
	steps := prompt.FindAllStringSubmatch(block, -1)
	if len(steps) == 0 {
		s.t.Fatalf("this block has no command:\n%s", block)
	}
	for _, step := range steps {
		out := s.hosts[step[1][0]-'1'].run(joinToken.ReplaceAllStringFunc(step[2], func(short string) string { return s.tokens[short[:5]] }))
		s.t.Logf("%s\n%s", step[0], out)
		for _, m := range joinToken.FindAllStringSubmatch(out, -1) {
			s.tokens[m[1]] = m[0]
		}
	}
}

// blocks returns the code blocks of a section of the manual.
func blocks(t *testing.T, page, heading string) []string {
	t.Helper()
	return manual.Blocks(t, filepath.Join(checkout, "docs", page), heading)
}

// A host is a Debian machine. Its disk is an ext4 image on top of the root file system that all hosts share.
type host struct {
	t      *testing.T
	site   *site
	name   string
	addr   netip.Addr
	dir    string
	ns     netlab.Namespace
	nspawn *agents.Daemon
	pid    int // of systemd; 0 while the host is off
}

// add boots a fresh host, and connects it.
func (s *site) add() *host {
	n := len(s.hosts) + 1
	h := &host{t: s.t, site: s, name: fmt.Sprint("host-", n), addr: netip.AddrFrom4([4]byte{10, 0, 0, byte(n)}), dir: s.t.TempDir()}
	h.ns.Name = s.sw.Name + "-" + h.name
	s.hosts = append(s.hosts, h)
	h.outside("mkdir disk root && truncate -s 8G image && mkfs.ext4 -q image")
	s.t.Cleanup(func() {
		if h.pid != 0 {
			if s.t.Failed() {
				log, _ := h.try("journalctl --no-pager --lines 40 --unit 'meshkv*' --unit consul")
				s.t.Logf("journal of %s:\n%s", h.name, log)
			}
			h.losePower()
		}
	})
	h.boot()
	h.connect()
	return h
}

// outside runs a script in the directory that has the host's disk.
func (h *host) outside(script string) {
	h.t.Helper()
	cmd := exec.Command("sh", "-ec", script, "outside", h.name)
	cmd.Dir = h.dir
	_, err := agents.Output(cmd)
	must(h.t, err)
}

const mountScript = `mount -o loop image disk
mkdir -p disk/upper disk/work
mount -t overlay -o "lowerdir=$` + rootEnv + `,upperdir=disk/upper,workdir=disk/work" overlay root
echo "$1" >root/etc/hostname
echo "127.0.0.1 localhost $1" >root/etc/hosts
[ -e disk/upper/etc/machine-id ] || tr -d - </proc/sys/kernel/random/uuid >root/etc/machine-id
sync --file-system disk`

// cgroupScript executes a command in the cgroup $0, in each hierarchy that systemd manages. With --keep-unit, systemd-nspawn
// hands its own cgroup to the host.
const cgroupScript = `for root in /sys/fs/cgroup /sys/fs/cgroup/unified /sys/fs/cgroup/systemd; do
	[ ! -e $root/cgroup.procs ] || { mkdir -p "$root/$0" && echo $$ >"$root/$0/cgroup.procs"; }
done
exec "$@"`

// boot starts the host without a network link, and returns when systemd accepts commands.
func (h *host) boot() {
	h.t.Helper()
	h.outside(mountScript)
	must(h.t, h.ns.Create())
	cgroup := filepath.Join(filepath.Base(shared), h.ns.Name)
	h.nspawn = &agents.Daemon{
		Name: h.name, Log: filepath.Join(h.dir, "console"), Prefix: []string{"sh", "-ec", cgroupScript, cgroup},
		Binary: "systemd-nspawn",
		Args: []string{
			"--boot", "--register=no", "--keep-unit", "--network-namespace-path=/run/netns/" + h.ns.Name, "--machine=" + h.ns.Name,
			"--directory=" + filepath.Join(h.dir, "root"), "--bind-ro=" + shared + ":/srv", "--console=pipe", "--link-journal=no",
			"--capability=CAP_NET_ADMIN",
		},
	}
	must(h.t, h.nspawn.Start())
	must(h.t, h.nspawn.Await(context.Background(), agents.Timeout, "systemd", func(context.Context) error {
		out, err := agents.Output(exec.Command("pgrep", "--exact", "--parent", strconv.Itoa(h.nspawn.PID()), "systemd"))
		if err == nil {
			h.pid, err = strconv.Atoi(out)
		}
		if err == nil {
			_, err = h.try("systemctl is-active basic.target")
		}
		return err
	}))
}

// connect gives the host its link and its address.
func (h *host) connect() {
	must(h.t, h.site.sw.Plug(netlab.Port{
		Name: h.name, Inside: h.ns, Link: "eth0", Addr: netip.PrefixFrom(h.addr, 24),
		MAC: append([]byte{2, 0}, h.addr.AsSlice()...), Gateway: netip.MustParseAddr("10.0.0.254"),
	}))
}

// shutDown powers the host off in an orderly way.
func (h *host) shutDown() {
	h.t.Helper()
	const poweroff = unix.Signal(34 + 4) // SIGRTMIN+4
	must(h.t, unix.Kill(h.pid, poweroff))
	h.awaitOff()
	h.outside("umount root disk")
}

// losePower kills all processes of the host, and discards the writes that have not reached its disk.
func (h *host) losePower() {
	h.t.Helper()
	must(h.t, unix.Kill(h.pid, unix.SIGKILL))
	h.awaitOff()
	disk, err := os.Open(filepath.Join(h.dir, "disk"))
	must(h.t, err)
	const shutdown, noLogFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH
	err = unix.IoctlSetPointerInt(int(disk.Fd()), shutdown, noLogFlush)
	disk.Close()
	must(h.t, err)
	h.outside("umount root disk")
}

func (h *host) awaitOff() {
	h.t.Helper()
	must(h.t, agents.Await(context.Background(), agents.Timeout, h.name+" to power off", func(context.Context) error {
		if h.nspawn.Running() {
			return fmt.Errorf("it is running:\n%s", h.nspawn.Tail())
		}
		return nil
	}))
	h.pid = 0
	must(h.t, netlab.Unplug(h.site.sw.Namespace, h.name))
	must(h.t, h.ns.Delete())
}

func (h *host) reboot() {
	h.t.Helper()
	h.shutDown()
	h.boot()
	h.connect()
}

// try runs a script as root in /srv, and returns all of its output. It answers questions with their default.
func (h *host) try(script string) (string, error) {
	cmd := exec.Command("nsenter", "--target", strconv.Itoa(h.pid), "--all",
		"timeout", fmt.Sprint(agents.Timeout.Seconds()), "sh", "-ec", "exec 2>&1; cd /srv; "+script)
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root"}
	cmd.Stdin = strings.NewReader("\n")
	out, err := agents.Output(cmd)
	if err != nil {
		err = fmt.Errorf("%s$ %s: %w\n%s", h.name, script, err, out)
	}
	return out, err
}

func (h *host) run(script string) string {
	h.t.Helper()
	out, err := h.try(script)
	must(h.t, err)
	return out
}

// check returns an error unless the script succeeds and its output matches the regular expression.
func (h *host) check(script, want string) error {
	out, err := h.try(script)
	if err == nil && !regexp.MustCompile(want).MatchString(out) {
		err = fmt.Errorf("%s$ %s: got %q, want a match of %q", h.name, script, out, want)
	}
	return err
}

func (h *host) expect(script, want string) {
	h.t.Helper()
	must(h.t, h.check(script, want))
}

// await repeats [host.check] until it succeeds.
func (h *host) await(script, want string) {
	h.t.Helper()
	must(h.t, agents.Await(context.Background(), agents.Timeout, h.name, func(context.Context) error { return h.check(script, want) }))
}

// install installs the package of the working tree, as the manual says.
func (h *host) install() string {
	h.t.Helper()
	return h.run(blocks(h.t, "guide/install.md", "Packages")[1])
}
