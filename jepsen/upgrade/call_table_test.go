//go:build linux && integration

package upgrade

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/freeport"
)

// A callTable is a section of calls.txt: the calls that are made to one cluster. The file
// describes its syntax.
type callTable struct {
	name    string
	cluster agents.Options
	calls   []tableCall
}

// A tableCall is a line of calls.txt.
type tableCall struct {
	id           string // identifies the call in the recordings
	line         int
	text         string
	since        int // index of the first release that has the call
	await, exact bool
	node, token  string
	command      string // a shell command, or METHOD PATH [BODY]
	variable     string // receives the output, or its JSON field named field
	field        string
}

var (
	clusterLine = regexp.MustCompile(`^cluster (\S+) agents=(\d) servers=(\d)( secured)?$`)
	callLine    = regexp.MustCompile(`^(await )?(exact )?(?:@(\w+) )?(?:as (\w+) )?(.+?)(?: -> (\w+)(?:=(\w+))?)?$`)
	requestLine = regexp.MustCompile(`^(GET|HEAD|PUT|POST|DELETE) (\S+) ?(.*)$`)
	// streamPath matches the requests whose response does not end by itself.
	streamPath = regexp.MustCompile(`^/v1/(watch/|hold|election/.*/watch)`)
)

func readTables(t *testing.T) (tables []*callTable) {
	text, err := os.ReadFile(filepath.Join("testdata", "calls", "calls.txt"))
	must(t, err)
	since, repeats := 0, make(map[string]int)
	for i, line := range strings.Split(string(text), "\n") {
		if line == "" || line[0] == '#' {
			continue
		}
		if m := clusterLine.FindStringSubmatch(line); m != nil {
			o := agents.Options{Agents: int(m[2][0] - '0'), Servers: int(m[3][0] - '0'), Secured: m[4] != ""}
			tables, since = append(tables, &callTable{name: m[1], cluster: o}), 0
			continue
		}
		if name, ok := strings.CutPrefix(line, "since "); ok {
			if since = slices.IndexFunc(releases, func(r release) bool { return r.name == name }); since < 0 {
				t.Fatalf("calls.txt:%d: unknown release %s", i+1, name)
			}
			continue
		}
		table, m := tables[len(tables)-1], callLine.FindStringSubmatch(line)
		id := table.name + ": " + line
		repeats[id]++
		table.calls = append(table.calls, tableCall{
			id: fmt.Sprintf("%s #%d", id, repeats[id]), line: i + 1, text: line, since: since,
			await: m[1] != "", exact: m[2] != "", node: m[3], token: m[4], command: m[5], variable: m[6], field: m[7],
		})
	}
	return tables
}

// A caller makes the calls of a table.
type caller struct {
	t         *testing.T
	cluster   *agents.Cluster
	variables map[string]string // the environment of commands
}

// run starts the table's cluster, and yields the outcome of each call that releases[release] has.
// It repeats a call that is marked "await" until done reports true.
func (table *callTable) run(t *testing.T, binary string, release int, done func(tableCall, outcome) bool) iter.Seq2[tableCall, outcome] {
	return func(yield func(tableCall, outcome) bool) {
		calls := slices.DeleteFunc(slices.Clone(table.calls), func(c tableCall) bool { return c.since > release })
		if len(calls) == 0 {
			return
		}
		x := startCaller(t, table.cluster, binary)
		defer func() {
			for _, a := range x.cluster.Agents {
				a.Kill()
			}
		}()
		for _, c := range calls {
			got := x.call(c)
			for deadline := time.Now().Add(waitTimeout); c.await && !done(c, got) && time.Now().Before(deadline); got = x.call(c) {
				time.Sleep(100 * time.Millisecond)
			}
			if !yield(c, got) {
				return
			}
			if c.await && !done(c, got) {
				t.Fatalf("calls.txt:%d: gave up waiting for %s: %d %.600s", c.line, c.text, got.Status, got.output)
			}
		}
	}
}

func startCaller(t *testing.T, o agents.Options, binary string) *caller {
	o.Binary = binary
	c, bin := agents.NewForTest(t, o), t.TempDir()
	must(t, os.Symlink(binary, filepath.Join(bin, "meshkv")))
	// The collector reads only JSON, and writes the URL of the last export to the file "spans".
	collector := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Content-Type") != "application/json" {
			w.WriteHeader(http.StatusUnsupportedMediaType)
		} else if err := os.WriteFile(filepath.Join(c.Dir, "spans"), []byte(r.RequestURI), 0o600); err != nil {
			t.Error(err)
		}
	}))
	t.Cleanup(collector.Close)
	free, err := freeport.Addrs(3)
	must(t, err)
	x := &caller{t, c, map[string]string{
		"PATH": bin + ":" + os.Getenv("PATH"), "HOME": c.Dir, "MESHKV_OUTPUT": "json", "COLLECTOR": collector.URL,
		"FREE1": free[0], "FREE2": free[1], "FREE3": free[2],
	}}
	must(t, c.Start(t.Context()))
	for _, a := range c.Agents {
		x.variables["PID_"+a.Name] = strconv.Itoa(a.PID())
	}
	return x
}

// call makes a call once, and stores the variable that it defines.
func (x *caller) call(c tableCall) (o outcome) {
	a := x.cluster.Agents[0]
	if c.node != "" {
		a = x.cluster.Agents[slices.IndexFunc(x.cluster.Agents, func(a *agents.Agent) bool { return a.Name == c.node })]
	}
	ctx, cancel := context.WithTimeout(x.t.Context(), waitTimeout)
	defer cancel()
	var text string
	if requestLine.MatchString(c.command) {
		o, text = x.request(ctx, a, c)
	} else {
		o, text = x.shell(ctx, a, c)
	}
	if c.exact {
		o.Text = text
	} else {
		o.addFields(text)
	}
	if c.field != "" {
		text = findField(text, c.field)
	}
	if c.variable != "" {
		x.variables[c.variable] = strings.TrimSpace(text)
	}
	return o
}

// findField returns the first string or integer in a JSON text that has the given name, or "".
func findField(text, name string) string {
	if m := regexp.MustCompile(`"` + name + `":\s*(?:"([^"]*)"|(\d+))`).FindStringSubmatch(text); m != nil {
		return m[1] + m[2]
	}
	return ""
}

// shellFunctions precede each command. "start" runs a command in the background until it has
// printed something. "stop" terminates that command, and has its exit code and first line. "synced"
// runs a command beside a "files sync" that is up to date, and that rejects files with the word "bad".
const shellFunctions = `
start() { : >started; "$@" >started & while [ ! -s started ] && kill -0 $!; do sleep 0.02; done; }
stop() { kill $!; wait $!; code=$?; head -n 1 started; return $code; }
synced() {
	meshkv files sync deploy/site live --host web --check '! grep bad conf.d/a' --reload true --command-timeout 50s >&2 &
	until meshkv files status deploy/site | grep -q '"ok"'; do kill -0 $! || return; sleep 0.05; done
	"$@"; code=$?
	kill $!; wait $!
	until meshkv files status deploy/site | grep -q '"unreachable"'; do sleep 0.05; done
	return $code
}
`

func (x *caller) shell(ctx context.Context, a *agents.Agent, c tableCall) (outcome, string) {
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "sh", "-c", shellFunctions+c.command)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = x.cluster.Dir, &stdout, &stderr, time.Second
	cmd.Env = []string{"MESHKV_ADDR=" + a.Addr()}
	if c.token != "" {
		cmd.Env = []string{"MESHKV_ADDR=https://" + a.API, "MESHKV_ACCESS_TOKEN=" + x.variables[c.token]}
	}
	for name, value := range x.variables {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	p, err := agents.Start(cmd, "")
	must(x.t, err)
	code := p.State().ExitCode()
	return outcome{Status: code, output: stderr.String() + stdout.String()}, stdout.String()
}

func (x *caller) request(ctx context.Context, a *agents.Agent, c tableCall) (outcome, string) {
	m := requestLine.FindStringSubmatch(os.Expand(c.command, func(name string) string { return x.variables[name] }))
	req, err := http.NewRequestWithContext(ctx, m[1], "http://"+a.API+m[2], strings.NewReader(m[3]))
	must(x.t, err)
	transport := &http.Transport{DisableKeepAlives: true}
	if c.token != "" {
		req.URL.Scheme, transport.TLSClientConfig = "https", &tls.Config{RootCAs: x509.NewCertPool()}
		transport.TLSClientConfig.RootCAs.AppendCertsFromPEM([]byte(x.variables["CA"]))
		if token := x.variables[c.token]; token != "" {
			req.Header.Set("Authorization", "Bearer "+token)
		}
	} else if x.cluster.Secured() {
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", a.Socket())
		}
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return outcome{Status: -1, output: err.Error()}, ""
	}
	defer resp.Body.Close()
	var text string
	for body := bufio.NewReader(resp.Body); err == nil; {
		var line string
		line, err = body.ReadString('\n')
		if text += line; streamPath.MatchString(m[2]) && !strings.HasPrefix(line, `{"type":"put"`) {
			break // the snapshot is complete
		}
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return outcome{Status: -1, output: err.Error()}, ""
	}
	o := outcome{Status: resp.StatusCode, output: text}
	for name := range resp.Header {
		if strings.HasPrefix(name, "Meshkv-") || name == "Allow" {
			o.add(name)
		}
	}
	mediaType, _, _ := strings.Cut(resp.Header.Get("Content-Type"), ";")
	o.add("Content-Type=" + mediaType)
	return o, text
}
