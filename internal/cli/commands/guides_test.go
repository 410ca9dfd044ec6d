package commands

// These tests run the console blocks of the manual in a test bed, and compare the output with
// the page. [manual.Step] describes the format of a block.

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/manual"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

func TestTutorial(t *testing.T) {
	steps := manual.AllSteps(t, readGuide(t, "tutorial.md"))
	runTestbed(t, func(t *testing.T, bed *testbed) { newReader(bed).follow(steps) })
}

func TestReadme(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		r := newReader(bed)
		for _, heading := range []string{"Run a cluster", "Ship configuration"} {
			r.script(manual.Blocks(t, "../../../README.md", heading)[0])
		}
	})
}

// TestRunbooks runs each procedure of the guide in its own cluster of three servers. Afterwards, the
// cluster must be healthy and have all its data.
func TestRunbooks(t *testing.T) {
	// The situations that the procedures start from, by page and heading. A page without a heading is one procedure.
	situations := map[string]func(r *reader){
		"add-nodes.md": nil, "replace-server.md": nil, "restore.md": nil, "rotate-ca.md": nil, "stuck-lock.md": nil,
		"upgrade.md#Rolling restart": nil, "upgrade.md#Upgrade": nil,
		"remove-node.md#Remove servers": func(r *reader) {
			r.join("mkvs_", "host-4", "host-5")
			r.script("host-1$ sudo meshkv voters locks 5\n…\nhost-1$ sudo meshkv doctor\n…tolerance: 2 servers…")
		},
		"remove-node.md#": func(r *reader) {
			r.join("mkvj_", "host-4", "host-5")
			r.host("host-1").awaitAlive(5)
			r.lose("host-5")
			r.host("host-1").awaitStatus("host-5", client.MemberFailed)
		},
		"lost-quorum.md": func(r *reader) { r.lose("host-2", "host-3") },
	}
	for name, prepare := range situations {
		t.Run(name, func(t *testing.T) {
			steps := manual.AllSteps(t, readGuide(t, name))
			runTestbed(t, func(t *testing.T, bed *testbed) {
				r := newReader(bed)
				r.script("host-1$ sudo meshkv init\n…")
				r.join("mkvs_", "host-2", "host-3")
				r.script(`host-1$ sudo meshkv wait --safe-to-stop --timeout 1m
…
host-1$ sudo meshkv keyspace create locks --mode strong
…
host-1$ sudo meshkv put locks/owner alice
…
host-1$ sudo meshkv put config/color blue --acks all
…
host-1$ sudo meshkv token web --read config
…
host-1$ sudo meshkv wait --safe-to-stop --timeout 1m
…`)
				if prepare != nil {
					prepare(r)
				}
				// Hosts named "new-N" replace a cluster that is lost entirely.
				survivor := "host-1"
				if i := slices.IndexFunc(steps, func(s manual.Step) bool { return s.Host == "new-1" }); i >= 0 {
					r.follow(steps[:i])
					r.lose("host-1", "host-2", "host-3")
					steps, survivor = steps[i:], "new-1"
				}
				r.follow(steps)
				r.script(strings.ReplaceAll(`HOST$ sudo meshkv doctor
all is well…; safe to stop a server
HOST$ sudo meshkv get locks/owner
alice
HOST$ export MESHKV_ACCESS_TOKEN=mkvt_…
HOST$ meshkv get config/color
blue`, "HOST", survivor))
			})
		})
	}
}

// releasedPlaces says where the manual of 0.5 has the procedures of the guide. jepsen/internal/lastrelease runs
// these tests on that manual.
var releasedPlaces = map[string]string{
	"tutorial.md":                   "tutorial.md",
	"add-nodes.md":                  "runbooks.md#Grow the cluster",
	"lost-quorum.md":                "runbooks.md#Recover from a lost quorum",
	"remove-node.md#":               "runbooks.md#Remove a node",
	"remove-node.md#Remove servers": "runbooks.md#Shrink the cluster",
	"replace-server.md":             "runbooks.md#Replace a server",
	"restore.md":                    "runbooks.md#Restore a backup",
	"rotate-ca.md":                  "runbooks.md#Rotate the CA",
	"stuck-lock.md":                 "runbooks.md#Release a stuck lock",
	"upgrade.md#Rolling restart":    "runbooks.md#Rolling restart",
	"upgrade.md#Upgrade":            "runbooks.md#Upgrade",
}

// readGuide is like [readSection] for the pages of the guide.
func readGuide(t *testing.T, name string) string {
	t.Helper()
	if _, err := os.Stat(filepath.Join(checkoutRoot, "docs", "guide")); os.IsNotExist(err) {
		return readSection(t, releasedPlaces[name])
	}
	return readSection(t, "guide/"+name)
}

// readSection returns a page of the manual, or the section of it that "PAGE#HEADING" names.
func readSection(t *testing.T, name string) string {
	t.Helper()
	page, heading, ok := strings.Cut(name, "#")
	if !ok {
		return readDoc(t, page)
	}
	return manual.Section(t, filepath.Join(checkoutRoot, "docs", page), heading)
}

// A reader types the commands of a page into the hosts of a test bed. It emulates the
// few commands other than meshkv that the pages use, and fails the test on any other.
type reader struct {
	t      *testing.T
	bed    *testbed
	dir    string // working directory of all hosts
	hosts  map[string]*readerHost
	tokens map[string]string // latest token by prefix, such as "mkvs_"; join tokens include @HOST
}

// A readerHost is a machine on which the reader has a shell.
type readerHost struct {
	*packagedHost
	exported   map[string]string // variables of the shell
	foreground *command          // a command that is still running in the shell, or nil
}

func newReader(bed *testbed) *reader {
	return &reader{t: bed.t, bed: bed, dir: bed.t.TempDir(), hosts: make(map[string]*readerHost), tokens: make(map[string]string)}
}

// host returns the host of that name, and creates it on first use.
func (r *reader) host(name string) *readerHost {
	if r.hosts[name] == nil {
		r.hosts[name] = &readerHost{packagedHost: r.bed.newPackagedHost(name), exported: make(map[string]string)}
	}
	return r.hosts[name]
}

// script follows the steps of one console block.
func (r *reader) script(block string) {
	r.t.Helper()
	r.follow(manual.Steps(r.t, block))
}

// join adds hosts with the latest join token that has the given prefix.
func (r *reader) join(prefix string, hosts ...string) {
	r.t.Helper()
	for _, name := range hosts {
		r.script(name + "$ sudo meshkv join " + prefix + "…\n…")
	}
}

// lose kills the agents of the hosts.
func (r *reader) lose(hosts ...string) {
	for _, name := range hosts {
		r.host(name).kill()
		r.host(name).running = false
	}
}

func (r *reader) follow(steps []manual.Step) {
	r.t.Helper()
	for _, s := range steps {
		r.t.Log(s)
		h := r.host(s.Host)
		args := r.expand(h, strings.Fields(s.Command))
		sudo := args[0] == "sudo"
		if sudo {
			args = args[1:]
		}
		switch {
		case args[0] == "meshkv":
			r.meshkv(h, s, args[1:], sudo)
		case args[0] == "curl":
			r.curl(h, s, args[1])
		default:
			r.shell(h, s, args)
		}
	}
}

// expand replaces shortened tokens with real ones, and file names with temporary paths.
func (r *reader) expand(h *readerHost, args []string) []string {
	for i, arg := range args {
		if m := manual.Token.FindStringSubmatch(arg); m != nil {
			args[i] = strings.Replace(arg, m[0], r.tokens[m[1]], 1)
		} else if name, ok := strings.CutPrefix(arg, "/var/lib/meshkv/"); ok {
			args[i] = filepath.Join(h.dir, name)
		} else if ext := filepath.Ext(arg); ext == ".backup" || ext == ".pem" {
			args[i] = filepath.Join(r.dir, arg)
		}
	}
	return args
}

func (h *readerHost) stopIfRunning() {
	if h.running {
		h.stop()
		h.running = false
	}
}

// meshkv runs a client command. With sudo it uses the agent's Unix socket, and without
// sudo the API port and the shell's variables.
func (r *reader) meshkv(h *readerHost, s manual.Step, args []string, sudo bool) {
	r.t.Helper()
	prepare := func() *command {
		c := h.command(args...)
		c.app.stderr, c.app.toTerminal = &c.stdout, true // interleaved, as on a terminal
		if sudo {
			return c.withEnv(map[string]string{"MESHKV_ADDR": h.socket()})
		}
		return c.withEnv(h.exported).withEnv(map[string]string{"MESHKV_ADDR": "https://" + h.http})
	}
	wantError := strings.HasPrefix(s.Output, "meshkv: ")
	if (args[0] == "lock" || args[0] == "watch") && !wantError {
		c := prepare().start()
		if !c.stdout.Until(s.Matches) {
			r.t.Fatalf("%s printed:\n%s\nThe page shows:\n%s", s, &c.stdout, s.Output)
		}
		if h.foreground = c; s.Interrupt {
			r.shell(h, s, []string{"^C"})
		}
		return
	}
	run := func() error {
		res := prepare().run()
		got := res.stdout
		for _, m := range manual.Token.FindAllStringSubmatch(got, -1) {
			r.tokens[m[1]] = m[0]
		}
		// doctor also exits with an error code when it prints findings.
		if !s.Matches(got) || args[0] != "doctor" && (res.code != codeOK) != wantError {
			return fmt.Errorf("%s exited with %d and printed:\n%s\nThe page shows:\n%s", s, res.code, got, s.Output)
		}
		return nil
	}
	// A person types more slowly than the test, so reads may wait for the cluster. So may
	// the commands that the pages say to repeat. All others must succeed at once.
	repeated := slices.ContainsFunc(args, func(arg string) bool { return arg == "--dry-run" || arg == "--finish" || arg == "--synced" })
	if repeated || slices.Contains([]string{"get", "ls", "members", "doctor"}, args[0]) {
		nodetest.AwaitNil(r.t, run)
	} else if err := run(); err != nil {
		r.t.Fatal(err)
	}
}

// curl sends a GET request from the host to its own agent, until the body matches.
func (r *reader) curl(h *readerHost, s manual.Step, url string) {
	r.t.Helper()
	nodetest.AwaitNil(r.t, func() error {
		resp, err := r.bed.httpClient(h.http).Get("http://" + url)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if body, err := io.ReadAll(resp.Body); err != nil || !s.Matches(string(body)) {
			return fmt.Errorf("%s printed %q (%v). The page shows:\n%s", s, body, err, s.Output)
		}
		return nil
	})
}

// shell emulates a command that prints nothing.
func (r *reader) shell(h *readerHost, s manual.Step, args []string) {
	r.t.Helper()
	line, last := strings.Join(args, " "), args[len(args)-1]
	switch {
	case line == "^C":
		h.foreground.interrupt()
		h.foreground = nil
	case args[0] == "export":
		name, value, _ := strings.Cut(last, "=")
		h.exported[name] = value
	case line == "systemctl restart meshkv":
		h.stopIfRunning()
		h.running = true
		h.start()
	case line == "systemctl stop meshkv", line == "systemctl disable --now meshkv":
		h.stopIfRunning()
	case line == "find /var/lib/meshkv -mindepth 1 -delete":
		h.sys.machine.Disk.Wipe()
	case line == "install bin/meshkv /usr/bin/meshkv":
		// A test bed has only one version. Package jepsen/upgrade tests real upgrades.
	case args[0] == "cp":
		data, err := os.ReadFile(args[len(args)-2])
		if err == nil {
			err = os.WriteFile(last, data, 0o600)
		}
		if err != nil {
			r.t.Fatalf("%s: %v", s, err)
		}
	case strings.HasPrefix(line, "ip route add blackhole 10.0.0."), strings.HasPrefix(line, "ip route del blackhole 10.0.0."):
		change := r.bed.cluster.Net.Block
		if args[2] == "del" {
			change = r.bed.cluster.Net.Unblock
		}
		from, to := h.sys.machine.Name(), r.host("host-"+strings.TrimPrefix(last, "10.0.0.")).sys.machine.Name()
		change(testnet.Route{From: from, To: to})
		change(testnet.Route{From: to, To: from})
	default:
		r.t.Fatalf("%s: the test cannot emulate this command; add it to reader.shell", s)
	}
}
