//go:build linux && integration

package incident

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/freeport"
)

var (
	keys   = flag.Int("keys", 2000, "number of keys that are deleted")
	binary agents.SharedBinary
)

func TestMain(m *testing.M) {
	flag.Parse()
	code := m.Run()
	binary.Remove()
	os.Exit(code)
}

const (
	machines  = 3
	neighbors = 4
	timeout   = "--timeout=5m"
)

// An incident is a cluster with one keyspace under test, which clients use through the native
// API or through Consul's.
type incident struct {
	t        *testing.T
	cluster  *agents.Cluster
	keyspace string
	since    string                   // a time before the mistake
	consul   map[*agents.Agent]string // the addresses of the Consul endpoints; fixed before the writers start
	target   atomic.Pointer[agents.Agent]
}

func TestEventualKeyspace(t *testing.T) { run(t, "config", 0) }
func TestConsulKeys(t *testing.T)       { run(t, "consul", machines) }

func run(t *testing.T, keyspace string, servers int) {
	ctx := t.Context()
	c, err := agents.New(ctx, agents.Options{Binary: binary.Path(t), Agents: machines, Servers: servers})
	check(t, err)
	defer c.Close()
	defer func() {
		if t.Failed() {
			t.Log(c.Logs())
		}
	}()
	in := &incident{t: t, cluster: c, keyspace: keyspace, consul: make(map[*agents.Agent]string)}
	in.start(servers > 0)
	old, replacements := c.Agents[:machines], c.Agents[machines:]
	in.fill()

	stopNeighbors := in.startNeighbors()
	defer stopNeighbors()
	w := in.startWriter()
	defer w.stop()
	time.Sleep(2 * time.Second) // sets the mistake apart from the fill
	in.since = time.Now().UTC().Format(time.RFC3339Nano)
	time.Sleep(2 * time.Second)
	if servers > 0 {
		check(t, in.request(ctx, old[1], "DELETE", "/v1/kv/app/?recurse", ""))
	} else {
		in.must(old[1], "del", "--prefix", keyspace+"/app/", "--yes", timeout)
	}
	for _, a := range old { // a delete that no disk has yet would be undone by the crash
		check(t, agents.Await(ctx, agents.Timeout, "the delete", func(context.Context) error { return in.count(a, 0) }))
	}
	time.Sleep(time.Second)

	for _, a := range old {
		a.Kill()
	}
	for _, a := range old {
		check(t, a.Start())
	}
	for _, a := range old {
		in.must(a, "wait", timeout)
	}
	for i, a := range replacements {
		in.replace(old[i], a)
	}

	start := time.Now()
	out := in.combined(replacements[0], "undo", keyspace+"/app/", "--since", in.since, "--deletes", timeout)
	t.Logf("the undo took %v:\n%s", time.Since(start), out[max(len(out)-600, 0):])
	stopNeighbors()
	w.stop()
	in.verify(replacements, w)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (in *incident) must(a *agents.Agent, args ...string) string {
	in.t.Helper()
	out, err := a.Run(in.t.Context(), args...)
	check(in.t, err)
	return out
}

// combined is like must, but also returns the standard error.
func (in *incident) combined(a *agents.Agent, args ...string) string {
	in.t.Helper()
	out, err := exec.CommandContext(in.t.Context(), a.Binary, append(args, "--addr", a.Addr())...).CombinedOutput()
	if err != nil {
		in.t.Errorf("%v: %v\n%s", args, err, out)
	}
	return string(out)
}

// start starts the first machines, and prepares their replacements.
func (in *incident) start(servers bool) {
	c := in.cluster
	for i := range machines {
		a, err := c.Add(fmt.Sprint("new", i+1))
		check(in.t, err)
		if a.Join = []string{c.Agents[machines+i-1].Mesh}; servers {
			a.Flags = append(a.Flags, "--server")
		}
	}
	addrs, err := freeport.Addrs(len(c.Agents))
	check(in.t, err)
	for i, a := range c.Agents {
		if servers {
			in.consul[a], a.Flags = addrs[i], append(a.Flags, "--consul", addrs[i])
		}
		if i < machines {
			check(in.t, a.Start())
		}
	}
	for _, a := range c.Agents[:machines] {
		check(in.t, a.AwaitReady(in.t.Context()))
	}
	in.target.Store(c.Agents[machines-1])
}

// replace follows the runbook, and then destroys the old machine's disk.
func (in *incident) replace(old, replacement *agents.Agent) {
	check(in.t, replacement.Start())
	check(in.t, replacement.AwaitReady(in.t.Context()))
	in.must(replacement, "wait", timeout)
	in.target.Store(replacement)
	in.must(old, "wait", "--safe-to-stop", timeout)
	in.must(old, "leave", timeout)
	old.Kill()
	check(in.t, os.RemoveAll(old.Data))
}

// request sends a request to the Consul endpoint of a.
func (in *incident) request(ctx context.Context, a *agents.Agent, method, path, body string) error {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+in.consul[a]+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s: %s", method, path, response.Status, text)
	}
	return err
}

func dataKey(i int) string   { return fmt.Sprintf("app/data/%07d", i) }
func dataValue(i int) string { return fmt.Sprintf("%0100d", i) }

// putAll writes n keys from the number first on, with one request to the native API.
func putAll(ctx context.Context, a *agents.Agent, keyspace string, first, n int) error {
	changes := make([]map[string]string, n)
	for i := range changes {
		changes[i] = map[string]string{"verb": "put", "key": dataKey(first + i), "value": dataValue(first + i)}
	}
	body, _ := json.Marshal(map[string]any{"changes": changes}) // strings always marshal
	_, err := a.Do(ctx, "POST", "/v1/update/"+keyspace, string(body))
	return err
}

func (in *incident) fill() {
	const batch = 50 // Consul allows 64 operations in a transaction
	ctx, a := in.t.Context(), in.cluster.Agents[0]
	if len(in.consul) > 0 {
		in.must(a, "keyspace", "create", in.keyspace, "--mode", "strong", timeout)
	}
	for first := 0; first < *keys; first += batch {
		n := min(batch, *keys-first)
		if len(in.consul) == 0 {
			check(in.t, putAll(ctx, a, in.keyspace, first, n))
			continue
		}
		ops := make([]string, n)
		for i := range ops {
			ops[i] = fmt.Sprintf(`{"KV":{"Verb":"set","Key":%q,"Value":%q}}`, dataKey(first+i), base64.StdEncoding.EncodeToString([]byte(dataValue(first+i))))
		}
		check(in.t, in.request(ctx, a, "PUT", "/v1/txn", "["+strings.Join(ops, ",")+"]"))
	}
	for _, a := range in.cluster.Agents[:machines] {
		check(in.t, agents.Await(ctx, agents.Timeout, "the keys", func(context.Context) error { return in.count(a, *keys) }))
	}
}

// list returns the keys with a prefix, and their values.
func (in *incident) list(a *agents.Agent, prefix string) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(in.t.Context(), agents.Timeout)
	defer cancel()
	c, err := client.Dial(ctx, a.API, nil)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	values := make(map[string]string)
	for e, err := range client.NewKeyspace(c, in.keyspace).List(ctx, prefix, nil) {
		if err != nil {
			return nil, err
		}
		values[e.Key] = string(e.Value)
	}
	return values, nil
}

// count checks that a has the first want of the filled keys, with their values, and no others.
func (in *incident) count(a *agents.Agent, want int) error {
	values, err := in.list(a, "app/data/")
	if err == nil && len(values) != want {
		err = fmt.Errorf("%s has %d keys, want %d", a.Name, len(values), want)
	}
	for i := 0; i < want && err == nil; i++ {
		if values[dataKey(i)] != dataValue(i) {
			err = fmt.Errorf("%s has %s = %q", a.Name, dataKey(i), values[dataKey(i)])
		}
	}
	return err
}

// repeat calls step at the given interval, until the result is called.
func (in *incident) repeat(interval time.Duration, step func(ctx context.Context, a *agents.Agent, i int)) (stop func()) {
	stopped := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for i := 0; ; i++ {
			select {
			case <-stopped:
				return
			case <-ticker.C:
				ctx, cancel := context.WithTimeout(in.t.Context(), 10*time.Second)
				step(ctx, in.target.Load(), i)
				cancel()
			}
		}
	})
	return sync.OnceFunc(func() {
		close(stopped)
		wg.Wait()
	})
}

// startNeighbors overwrites 500 keys a second in each of the other keyspaces.
func (in *incident) startNeighbors() (stop func()) {
	return in.repeat(100*time.Millisecond/neighbors, func(ctx context.Context, a *agents.Agent, i int) {
		_ = putAll(ctx, a, fmt.Sprint("neighbor", i%neighbors), 0, 50) // fails while the nodes are down
	})
}

// A writer puts 100 increasing numbers a second under the prefix that the mistake deletes.
type writer struct {
	stop func()
	// These may be read after stop.
	acknowledged map[string]int // the last number of each key
	writes       int
}

const writerKeys = 100

func (in *incident) startWriter() *writer {
	w := &writer{acknowledged: make(map[string]int)}
	w.stop = in.repeat(10*time.Millisecond, func(ctx context.Context, a *agents.Agent, i int) {
		key := fmt.Sprint("app/heartbeat/", i%writerKeys)
		var err error
		if len(in.consul) > 0 {
			err = in.request(ctx, a, "PUT", "/v1/kv/"+key, fmt.Sprint(i))
		} else {
			_, err = a.Do(ctx, "PUT", "/v1/kv/"+in.keyspace+"/"+key, fmt.Sprint(i))
		}
		if err == nil {
			w.acknowledged[key] = i
			w.writes++
		}
	})
	return w
}

func (in *incident) verify(nodes []*agents.Agent, w *writer) {
	in.t.Logf("%d healthy writes", w.writes)
	for _, a := range nodes {
		check(in.t, agents.Await(in.t.Context(), agents.Timeout, "all keys at "+a.Name, func(context.Context) error {
			values, err := in.list(a, "app/heartbeat/")
			for key, want := range w.acknowledged {
				var got int
				if fmt.Sscan(values[key], &got); got < want {
					return errors.Join(err, fmt.Errorf("%s = %q, but %d was acknowledged", key, values[key], want))
				}
			}
			return in.count(a, *keys)
		}))
		// The writer soon overwrites a reverted key, so only the history shows whether there was one.
		changes := in.must(a, "history", in.keyspace+"/app/heartbeat/", "--since", in.since, "-o", "json", timeout)
		if strings.Contains(changes, "undo-") {
			in.t.Errorf("the undo has written a key of the healthy writer")
		}
	}
}
