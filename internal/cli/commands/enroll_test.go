package commands

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/cli/packaged"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A packagedHost is a machine with the package installed, and an imitation of systemd.
// The tests in packaging/ use the real one.
type packagedHost struct {
	*testAgent
	enabled, running bool
	properties       string // further lines of "systemctl show"
}

func (bed *testbed) newPackagedHost(name string) *packagedHost {
	h := &packagedHost{testAgent: bed.newAgent(name)}
	etc := bed.t.TempDir()
	h.service = packaged.Service{Config: filepath.Join(etc, "meshkv.toml"), DropIns: filepath.Join(etc, "meshkv.service.d"), Systemctl: h.systemctl}
	h.flags = []string{"--config", h.service.Config}
	h.configure("")
	return h
}

// configure writes the configuration file, with further lines.
func (h *packagedHost) configure(lines string) {
	text := fmt.Sprintf("name = %q\ndata-dir = %q\nbind = %q\nhttp = %q\n%s", h.name, h.dir, h.bind, h.http, lines)
	if err := os.WriteFile(h.service.Config, []byte(text), 0o600); err != nil {
		h.t.Fatal(err)
	}
}

func (h *packagedHost) command(args ...string) *command {
	c := h.sys.command(args...)
	c.app.service = h.service
	return c
}

func (h *packagedHost) systemctl(_ context.Context, args ...string) (string, error) {
	if args[0] == "show" && filepath.IsAbs(args[1]) {
		return "LoadState=not-found\n", nil // the host has no mount units
	}
	switch line := strings.Join(args, " "); line {
	case "is-enabled meshkv.service":
		if h.enabled {
			return "enabled\n", nil
		}
		return "", &exec.ExitError{}
	case "show meshkv.service":
		dropIn, _ := os.ReadFile(filepath.Join(h.service.DropIns, "data-dir.conf"))
		text := "MainPID=0\n"
		if h.running {
			text = "MainPID=1\n"
		}
		if h.enabled {
			text += "UnitFileState=enabled\n"
		}
		return text + "FragmentPath=/usr/lib/systemd/system/meshkv.service\n" + h.properties + string(dropIn), nil
	case "enable meshkv.service":
		h.enabled = true
	case "start meshkv.service":
		if h.running = h.running || h.tryStart(); !h.running {
			return "", errors.New("the job failed")
		}
	case "daemon-reload":
	default:
		return "", fmt.Errorf("the test cannot imitate systemctl %s", line)
	}
	return "", nil
}

// enroll runs "init" or "join", which must succeed.
func (h *packagedHost) enroll(args ...string) enrollResult {
	h.t.Helper()
	return decode[enrollResult](h.t, h.command(append(args, "-o", "json")...).must())
}

func TestJoinAtTheAPIPort(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		token, _, _ := strings.Cut(bed.newPackagedHost("db-1").enroll("init").MemberJoin, "@")
		r := bed.newPackagedHost("db-2").command("join", token+"@"+bed.deadAddr(), "--timeout", "5s").run()
		if r.code == codeOK || strings.Count(r.stderr, "whose default port is 7950") != 2 { // in the first warning, and in the error
			t.Errorf("got %+v", r)
		}
	})
}

// One command on each of three hosts yields three servers that survive a power cut.
// Repeating the commands changes nothing, even after the token has expired.
func TestInitAndJoin(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		hosts := []*packagedHost{bed.newPackagedHost("db-1"), bed.newPackagedHost("db-2"), bed.newPackagedHost("db-3")}
		first := hosts[0].enroll("init")
		token, addr, _ := strings.Cut(first.ServerJoin, "@")
		commands := [][]string{{"init"}, {"join", first.ServerJoin}, {"join", "--token-file", writeFile(t, token+"\n"), addr}}
		for i, h := range hosts {
			if got := h.enroll(commands[i]...); got.Changed != (i > 0) || !got.Ready || !got.Server || got.Name != h.name || got.ClusterID != first.ClusterID || !h.enabled {
				t.Fatalf("%s: got %+v", h.name, got)
			}
			filepath.WalkDir(h.dir, func(path string, _ fs.DirEntry, _ error) error {
				if text, _ := os.ReadFile(path); bytes.Contains(text, []byte(token)) {
					t.Errorf("%s contains the join token", path)
				}
				return nil
			})
		}
		hosts[0].command("wait", "--safe-to-stop", "--timeout", "1m").must() // finds the socket through the configuration file
		if out := hosts[0].command("join-token").must(); !strings.Contains(out, "meshkv agent --join mkv") {
			t.Errorf("join-token in a script: got %q, want the command of earlier releases", out)
		}
		for _, h := range hosts {
			h.kill()
		}
		time.Sleep(2 * serverTokenTTL)
		for _, h := range hosts {
			h.start()
		}
		for i, h := range hosts {
			if got := h.enroll(commands[i]...); got.Changed || !got.Ready || got.ClusterID != first.ClusterID {
				t.Errorf("%s, repeated: got %+v", h.name, got)
			}
		}
		hosts[2].command("wait", "--safe-to-stop", "--timeout", "1m").must()
	})
}

// Without systemd, the commands print how to start the agent. A node that has only
// enrolled is not ready until it reaches its cluster.
func TestJoinWithoutSystemd(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server, h := bed.startSecured("db-1"), bed.newPackagedHost("web-1")
		h.service.Systemctl = func(context.Context, ...string) (string, error) { return "", packaged.ErrNoSystemd }
		got := h.enroll("join", server.joinLine())
		if !got.Changed || got.Ready || got.Server || !strings.HasSuffix(got.Run, "meshkv agent --config "+h.service.Config) {
			t.Fatalf("got %+v", got)
		}
		if h.service.Enrolled() {
			t.Error("the host is marked as enrolled, and has no systemctl that removes the mark")
		}
		server.stop()
		h.start()
		if r := h.command("wait", "--timeout", "30s").run(); r.code != codeTimeout {
			t.Errorf("wait, before the node has reached its cluster: got %+v", r)
		}
		server.start()
		h.command("wait", "--timeout", "30s").must()
	})
}

// A service without its data directory would form an unsecured cluster, and deny that any key exists.
func TestEnrolledServiceDoesNotStartOnEmptyDisk(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server, h := bed.startSecured("db-1"), bed.newPackagedHost("web-1")
		wipe := func() {
			h.kill()
			h.running = false
			h.sys.machine.Disk.Wipe()
		}
		const cause = "was a member of a secured cluster"
		clusterID := h.enroll("join", server.joinLine()).ClusterID
		wipe()
		if h.tryStart() || h.exitCode() != codeConflict || !strings.Contains(h.log.String(), cause) {
			t.Fatalf("the service did not refuse to start:\n%s", h.log.String())
		}
		service := h.flags
		h.flags = slices.Concat(service, []string{"--dns", "192.0.2.1:8600"}) // only a secured node may listen there
		if h.tryStart() || h.exitCode() != codeUsage || !strings.Contains(h.log.String(), cause) {
			t.Fatalf("the service did not exit with a code that systemd retries:\n%s", h.log.String())
		}
		h.flags = service
		if r := h.command("agent", "--check", "--config", h.service.Config).run(); r.code != codeOK || !strings.Contains(r.stderr, cause) {
			t.Errorf("--check: got %+v, want a warning", r)
		}
		if got := h.enroll("join", server.joinLine()); !got.Ready || got.ClusterID != clusterID {
			t.Errorf("second join: got %+v", got)
		}

		for _, flags := range [][]string{{"--join", server.joinLine()}, {"--insecure"}, {"--data-dir", t.TempDir()}} {
			wipe()
			h.flags = slices.Concat(service, flags)
			h.start()
		}
		wipe()
		if err := os.Remove(h.service.EnrolledLink()); err != nil { // as "systemctl disable" does
			t.Fatal(err)
		}
		h.flags = service
		h.start()
	})
}

func TestMarkEnrolledRestoresLink(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		h := bed.newPackagedHost("db-1")
		h.enroll("init")
		expect := func(situation string, want bool) {
			t.Helper()
			if err := os.RemoveAll(h.service.EnrolledLink()); err != nil { // as "systemctl disable" does
				t.Fatal(err)
			}
			h.command("mark-enrolled").must()
			if got := h.service.Enrolled(); got != want {
				t.Errorf("%s: enrolled = %v, want %v", situation, got, want)
			}
		}
		h.enabled = false
		expect("a disabled unit", false)
		h.enabled = true
		expect("an enabled unit", true)
		h.kill()
		if err := os.RemoveAll(filepath.Join(h.dir, "security")); err != nil {
			t.Fatal(err)
		}
		expect("no certificate", false)
		h.sys.machine.Disk.Wipe()
		expect("an empty directory", false)
		h.flags = append(h.flags, "--init")
		h.start()
		expect("a node that was secured without the command", false)
	})
}

// The surviving nodes remember the placement table, so the new server does not create one.
func TestInitAfterLosingAllServers(t *testing.T) {
	for _, name := range []string{"db-1", "db-2"} { // the old server's name and address, and new ones
		t.Run(name, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				h, survivor := bed.newPackagedHost("db-1"), bed.newPackagedHost("web-1")
				survivor.enroll("join", h.enroll("init").MemberJoin)
				bed.must("keyspace", "create", "jobs", "--mode", "strong", "--addr", h.socket())
				nodetest.Settle(10 * time.Second)
				h.kill()
				h.running = false
				authority := filepath.Join(t.TempDir(), "authority.pem")
				if err := os.Rename(filepath.Join(h.dir, "security", "authority.pem"), authority); err != nil {
					t.Fatal(err)
				}
				h.sys.machine.Disk.Wipe()
				wantCode, wantReasons := codeTimeout, 1 // a server that replaces another waits for the placement table
				if name != h.name {
					wantCode, wantReasons = codeOK, 0
					h = bed.newPackagedHost(name)
				}
				h.configure(fmt.Sprintf("join = [%q]\n", survivor.bind))
				r := h.command("init", "--authority", authority, "--timeout", "1m").run()
				if r.code != wantCode || strings.Count(r.stderr, "still waiting: ") != wantReasons {
					t.Fatalf("got %+v, want code %d and %d reasons for waiting", r, wantCode, wantReasons)
				}
				if r := bed.command("recover", "--force", "--yes", "--addr", h.socket()).run(); r.code != codeOK || !strings.Contains(r.stderr, "Stop your backup jobs") {
					t.Fatalf("got %+v, want a recovery that warns of backup jobs", r)
				}
				if got := h.enroll("init", "--authority", authority); !got.Ready {
					t.Errorf("after the recovery: got %+v", got)
				}
				bed.must("put", "jobs/next", "1", "--addr", survivor.socket())
				if got := strings.TrimSpace(bed.must("get", "jobs/next", "--addr", h.socket())); got != "1" {
					t.Errorf("the new server has %q, want the survivor's write", got)
				}
			})
		})
	}
}

// systemd keeps restarting a service whose first start has failed, and the operator need not repeat the command.
func TestFailedStartLeavesServiceEnrolled(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		h := bed.newPackagedHost("db-1")
		h.flags = []string{"--no-such-flag"}
		if r := h.command("init").run(); r.code == codeOK || !h.service.Enrolled() {
			t.Errorf("enrolled: %v, after %+v", h.service.Enrolled(), r)
		}
	})
}

// A host may boot long before its servers do, so only --timeout limits the wait for them.
func TestJoinWaitsUntilItsTimeout(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server, h := bed.startSecured("db-1"), bed.newPackagedHost("web-1")
		join := server.joinLine()
		server.stop()
		limited := h.command("join", join).start()
		time.Sleep(enrollTimeout - time.Second)
		if wait.Closed(limited.Done()) {
			t.Error("the command gave up before its timeout")
		}
		if r := limited.wait(); r.code != codeError || !strings.Contains(r.stderr, "meshkv: no server of the cluster answers") {
			t.Errorf("without a server: got %+v", r)
		}
		patient := h.command("join", join, "--timeout", "0").start()
		time.Sleep(2 * enrollTimeout)
		server.start()
		if r := patient.wait(); r.code != codeOK {
			t.Errorf("--timeout 0: got %+v", r)
		}
	})
}

// A join under a live node's name reports the conflict at once, and succeeds if that node has crashed.
func TestJoinWithTakenName(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.startSecured("db-1")
		join := server.joinLine()
		owner := bed.newAgent("web-1", join).start()
		server.awaitAlive(2)
		h := bed.newPackagedHost("web-2")
		h.name = owner.name
		h.configure("")
		h.service.Systemctl = func(context.Context, ...string) (string, error) { return "", packaged.ErrNoSystemd }
		for timeout, code := range map[string]int{"4s": codeTimeout, "45s": codeDenied} {
			r := h.command("join", join, "--timeout", timeout).run()
			if r.code != code || !strings.Contains(r.stderr, "another node has this name") || !strings.Contains(r.stderr, "a node of this name is running") || strings.Contains(r.stderr, "no server") {
				t.Errorf("--timeout %s: got %+v, want code %d", timeout, r, code)
			}
		}
		owner.kill()
		h.enroll("join", join)
	})
}

func TestEnrollRefusals(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.startSecured("db-1")
		join := server.joinLine()
		token, _, _ := strings.Cut(join, "@")
		for i, c := range []struct {
			prepare func(*packagedHost)
			args    []string
			code    int
			want    string
		}{
			{nil, []string{"join"}, codeUsage, "TOKEN@HOST"},
			{nil, []string{"join", token}, codeUsage, "TOKEN@HOST"},
			{nil, []string{"join", join, join}, codeUsage, "too many"},
			{nil, []string{"join", join[:20] + "@10.0.0.1"}, codeUsage, "truncated"},
			{nil, []string{"join", "mkvt_abc@10.0.0.1"}, codeUsage, "this is an access token"},
			{nil, []string{"agent", "--data-dir", t.TempDir(), "--join", "mkvt_abc"}, codeUsage, "this is an access token"},
			{nil, []string{"join", token + "@" + server.http, "--timeout", "2500ms"}, codeError, "use the node's mesh port (7950"},
			{nil, []string{"join", "--token-file", writeFile(t, token), join}, codeUsage, "only HOST"},
			{nil, []string{"init", "--name", "other"}, codeUsage, "differs"},
			{func(h *packagedHost) { h.configure("zonne = 1") }, []string{"init"}, codeUsage, "zonne"},
			{func(h *packagedHost) { h.configure(`durability = "memory"`) }, []string{"init"}, codeUsage, "in memory"},
			{func(h *packagedHost) { h.configure(`log-format = "xml"`) }, []string{"init"}, codeUsage, "log-format"},
			{func(h *packagedHost) { h.enroll("init") }, []string{"join", join}, codeUsage, "not to the cluster"},
			{func(h *packagedHost) { h.flags = append(h.flags, "--insecure"); h.start() }, []string{"init"}, codeConflict, "other than meshkv.service"},
			{func(h *packagedHost) { h.flags = append(h.flags, "--insecure"); h.start(); h.running = true }, []string{"join", join}, codeConflict, "systemctl stop meshkv"},
			{func(h *packagedHost) { h.flags, h.properties = []string{"--no-such-flag"}, "StatusText=the reason\n" }, []string{"init"}, codeError, "did not start: the reason"},
		} {
			h := bed.newPackagedHost(fmt.Sprint("host-", i))
			if c.prepare != nil {
				c.prepare(h)
			}
			if r := h.command(c.args...).run(); r.code != c.code || !strings.Contains(r.stderr, c.want) || strings.Contains(r.stderr, token[:20]) {
				t.Errorf("case %d: got %+v, want code %d and %q", i, r, c.code, c.want)
			}
		}
	})
}

// --check reports a data directory that the unit cannot write, and "init" makes it writable.
func TestDataDirOutsideSandbox(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		h := bed.newPackagedHost("db-1")
		h.properties = "ProtectSystem=strict\nStateDirectory=meshkv\n"
		check := []string{"agent", "--check", "--config", h.service.Config}
		if r := h.command(check...).run(); r.code != codeUsage || !strings.Contains(r.stdout, "ReadWritePaths="+h.dir) {
			t.Errorf("before init: got %+v", r)
		}
		h.enroll("init")
		h.command(check...).must()
	})
}

// An agent that is started by hand in the service's data directory uses the service's
// configuration. Other agents do not.
func TestAgentImpliesServiceConfig(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		h := bed.newPackagedHost("db-2")
		other := []string{"--data-dir", t.TempDir(), "--bind", "127.0.0.1:0", "--http", "127.0.0.1:0"}
		for _, flags := range [][]string{{"--init"}, {"--data-dir", h.dir}, other} {
			c := h.command(append([]string{"agent", "-o", "json"}, flags...)...).start()
			if line := c.stdout.nextLine(t); strings.Contains(line, `"db-2"`) != (len(flags) < len(other)) {
				t.Errorf("agent %v: got %s", flags, line)
			}
			c.interrupt()
		}
	})
}

// The unit's ExecReload fails on a broken file, and finds an open node at its configured address.
func TestCheckRejectsInvalidServiceConfig(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		h := bed.newPackagedHost("host-1")
		for lines, want := range map[string]string{
			`data_dir = "/srv"`:      `did you mean "data-dir"`,
			"zone = 'a'\nzone = 'a'": "delete one of the two lines",
		} {
			h.configure(lines)
			if r := h.command("agent", "--check", "-o", "raw").start().wait(); r.code != codeUsage || !strings.Contains(r.stdout, want) {
				t.Errorf("with %q: got %+v, want exit code 2 and %q", lines, r, want)
			}
		}
	})
}

func TestReloadForServiceManager(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		h := bed.newPackagedHost("db-1")
		h.configure("insecure = true")
		h.start()
		const noProcess = "2147483647"
		reload := []string{"reload", "--config", h.service.Config, "--pid", noProcess}
		h.configure("insecure = true\nlog-level = \"warn\"")
		if out := h.command(reload...).must(); !strings.Contains(out, "changed: log-level") {
			t.Errorf("got %q", out)
		}
		for _, broken := range []string{"zone = ", `log-level = "loud"`} {
			h.configure(broken)
			if r := h.command(reload...).run(); r.code != codeUsage || !strings.Contains(r.stderr, "not reloaded") {
				t.Errorf("%s: got %+v", broken, r)
			}
		}
		h.stop()
		h.configure("")
		if r := h.command(reload...).run(); r.code != codeError || !strings.Contains(r.stderr, "send SIGHUP") {
			t.Errorf("without an API: got %+v", r)
		}
	})
}

func TestListenErrorNamesFlag(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.newAgent("db-1").withFlags("--init", "--bind", "127.9.9.9:7950")
		if a.tryStart() || a.exitCode() != codeUsage || !strings.Contains(a.log.String(), "mesh address 127.9.9.9:7950 (--bind): ") {
			t.Errorf("got %s", a.log.String())
		}
	})
}

// A restarted agent waits for an address that comes late. A first start does not.
func TestAgentWaitsForAddress(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.newAgent("db-1").withFlags("--init")
		m, comes := &a.sys.machine.Config, time.Now().Add(time.Hour)
		listen := m.Listen
		m.Listen = func(addr string) (net.Listener, error) {
			if time.Now().Before(comes) {
				return nil, &net.OpError{Op: "listen", Net: "tcp", Err: syscall.EADDRNOTAVAIL}
			}
			return listen(addr)
		}
		if a.tryStart() || a.exitCode() != codeUsage || strings.Contains(a.log.String(), "waiting for a network address") {
			t.Fatal("the first start did not fail at once")
		}
		comes = time.Now().Add(time.Minute)
		a.start()
		a.log.await(t, "waiting for a network address")
		nodetest.Settle(time.Second)
		bed.must("wait", "--addr", a.socket())
	})
}
