//go:build linux && integration

package upgrade

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/jepsen/lab"
)

var recordFlag = flag.Bool("record", false, "overwrite the datasets in testdata with new output of the released binaries")

// A call is a request to the HTTP API.
type call struct{ method, path, body string }

// datasetWrites creates the contents of every dataset. "locks" is a strong keyspace.
var datasetWrites = []call{
	{"PUT", "/v1/kv/things/text", "first"},
	{"PUT", "/v1/kv/things/text", "second"},
	{"PUT", "/v1/kv/things/empty", ""},
	{"PUT", "/v1/kv/things/%ff%00binary", "\x00\xff\x80"},
	{"PUT", "/v1/kv/things/a//b/../c", "a path is never cleaned"},
	{"PUT", "/v1/kv/things/long", strings.Repeat("0123456789abcdef", 256)},
	{"PUT", "/v1/kv/things/expires?ttl=876000h", "in a hundred years"},
	{"PUT", "/v1/kv/things/expired?ttl=100ms", "gone"},
	{"PUT", "/v1/kv/things/deleted", "gone"},
	{"DELETE", "/v1/kv/things/deleted", ""},
	{"POST", "/v1/counter/things/counter", `{"add":5}`},
	{"POST", "/v1/counter/things/counter", `{"add":-2}`},
	{"POST", "/v1/counter/things/reset", `{"add":9}`},
	{"POST", "/v1/counter/things/reset", `{"reset":true}`},
	{"POST", "/v1/counter/things/reset", `{"add":1}`},
	{"POST", "/v1/flag/things/flag", `{"enable":true}`},
	{"POST", "/v1/flag/things/off", `{"enable":false}`},
	{"POST", "/v1/flag/things/inverse", `{"enable":false,"inverse":true}`},
	{"POST", "/v1/bounded/things/bounded", `{"create":{"bound":10,"value":100}}`},
	{"POST", "/v1/bounded/things/bounded", `{"add":-5}`},
	{"POST", "/v1/bounded/things/bounded", `{"transfer":{"to":"MEMBER","n":20}}`},
	{"POST", "/v1/set/things/set", `{"add":["a","b","c"],"add_b64":["/w=="]}`},
	{"POST", "/v1/set/things/set", `{"remove":["b"]}`},
	{"POST", "/v1/set/things/set?ttl=876000h", `{"add":["expires"]}`},
	{"POST", "/v1/map/things/map", `{"put":{"field":"text","nested":{"one":"1","two":"2"}}}`},
	{"POST", "/v1/map/things/map", `{"remove":[["nested","one"]]}`},
	{"POST", "/v1/log/things/log", `{"append":["one","two","three"]}`},
	{"POST", "/v1/log/things/log", `{"cap":2}`},
	{"POST", "/v1/keyspaces/ordered/settings", `{"order":"causal"}`},
	{"PUT", "/v1/kv/ordered/cause", "1"},
	{"PUT", "/v1/kv/ordered/effect", "2"},
	{"PUT", "/v1/kv/limited/key", `{"a":1}`},
	{"POST", "/v1/keyspaces/limited/settings", `{"max_value":4096,"max_keys":100,"schema":{"type":"object"}}`},

	{"PUT", "/v1/kv/locks/text", "first"},
	{"PUT", "/v1/kv/locks/text", "second"},
	{"PUT", "/v1/kv/locks/deleted", "gone"},
	{"DELETE", "/v1/kv/locks/deleted", ""},
	{"POST", "/v1/txn/locks", `{"compare":[{"key":"text","target":"version","op":"=","value":2}],"then":[{"put":{"key":"a","value":"1"}},{"put":{"key":"b","value":"2"}}]}`},
	{"PUT", "/v1/kv/locks/once?request-id=first", "once"},
	{"POST", "/v1/session/locks", `{"ttl":"24h"}`},
	{"POST", "/v1/lock/locks/lock", `{"session":"SESSION","value":"holder"}`},
	{"POST", "/v1/lock/locks/places", `{"session":"SESSION","mode":"place","places":3}`},
	{"POST", "/v1/election/locks/election", `{"session":"SESSION","value":"leader"}`},
	{"PUT", "/v1/kv/locks/bound?session=SESSION", "to a session"},
	{"PUT", "/v1/pool/locks/pool", `{"first":10,"last":99}`},
	{"POST", "/v1/pool/locks/pool", `{"label":"one"}`},
	{"POST", "/v1/pool/locks/pool", `{"size":4,"align":4,"session":"SESSION"}`},
	{"PUT", "/v1/kv/locks/text", "third"},
}

// datasetReads lists the paths that are read at both nodes of every dataset.
var datasetReads = []string{
	"/v1/keys/things?values", "/v1/keys/ordered?values", "/v1/keys/limited?values", "/v1/keyspaces/limited/settings", "/v1/keyspaces/ordered/settings",
	"/v1/digest/things", "/v1/digest/ordered", "/v1/digest/limited",
	"/v1/kv/things/siblings?siblings", "/v1/kv/things/text?siblings", "/v1/kv/things/expires?siblings", "/v1/kv/things/expired?siblings", "/v1/kv/things/deleted?siblings",
	"/v1/counter/things/counter", "/v1/counter/things/reset", "/v1/flag/things/flag", "/v1/flag/things/off", "/v1/flag/things/inverse",
	"/v1/bounded/things/bounded", "/v1/set/things/set", "/v1/map/things/map", "/v1/log/things/log",
	"/v1/keys/locks?values", "/v1/keys/locks?values&revision=3", "/v1/kv/locks/text?revision=2&siblings",
	"/v1/lock/locks/lock", "/v1/lock/locks/places", "/v1/election/locks/election", "/v1/pool/locks/pool",
}

// query reads a path at a node. "Not found" and "compacted" are answers, not errors.
func query(ctx context.Context, n *lab.Node, path string) (a answer, err error) {
	a = answer{Node: n.Name, Path: path, Status: http.StatusOK}
	err = n.Do(ctx, "GET", path, "", func(r io.Reader) error {
		text, err := io.ReadAll(r)
		a.Body = string(text)
		return err
	})
	if s := new(lab.StatusError); errors.As(err, &s) && (s.Status == http.StatusNotFound || s.Status == http.StatusGone) {
		a.Status, err = s.Status, nil
	}
	return a, err
}

// TestRecord writes the datasets. See testdata/README.md.
func TestRecord(t *testing.T) {
	if !*recordFlag {
		t.Skip("run with -args -record")
	}
	for _, d := range datasets {
		t.Run(d.name, func(t *testing.T) {
			t.Parallel()
			recordDataset(t, d)
		})
	}
}

// A recorder drives a cluster of a released binary to produce a dataset.
type recorder struct {
	*cluster
	binary         string
	server, member *lab.Node // the nodes whose directories are stored
	paths          []string  // paths to read at both nodes
}

func recordDataset(t *testing.T, d dataset) {
	o := lab.Options{Nodes: 2, Servers: 1, Binary: released[d.commit].Path(t), Plain: true, Secured: d.secured}
	if d.snapshotVersion > 0 {
		o.Nodes, o.Servers = 4, 3
	}
	c := newCluster(t, o)
	r := &recorder{cluster: c, binary: o.Binary, server: c.Nodes[0], member: c.Nodes[o.Nodes-1], paths: datasetReads}
	all := c.Nodes // keep the full list, because writeSnapshots shrinks c.Nodes
	must(t, c.StartAll(c.ctx))
	must(t, c.CreateStrong(c.ctx, "locks", o.Servers, waitTimeout))
	r.write(datasetWrites...)
	if d.extended {
		r.writeExtensions()
	}
	if d.files {
		r.writeErasures()
	}
	if d.snapshotVersion > 0 {
		r.writeSnapshots(d.snapshotVersion)
	}
	synced := t.TempDir()
	if d.files {
		r.moveConsulPrefix("journaled")
		r.writePush(synced)
		r.write(call{"PUT", "/v1/local/services/web-3", serviceWithPorts})
	}
	info := clusterInfo{Server: r.server.Name, Member: r.member.Name}
	if d.secured {
		r.writeSecurityRecords(&info)
	}
	r.writeSiblings()
	if d.undo {
		r.write(call{"PUT", "/v1/local/services/web-2", taggedService})
		info.Overwritten = r.writeHistory()
	}

	var answers []answer
	for _, n := range c.Nodes {
		paths := r.paths
		if d.secured && n == r.server {
			paths = append(slices.Clone(paths), "/v1/clients")
		}
		for _, path := range paths {
			a, err := query(c.ctx, n, path)
			must(t, err)
			answers = append(answers, a)
		}
	}
	must(t, os.RemoveAll(d.path("")))
	must(t, os.MkdirAll(d.path(""), 0o755))
	for _, ks := range []string{"things", "locks"} {
		must(t, os.WriteFile(d.path(ks+".export"), []byte(r.cli("export", ks, "--partial")+"\n"), 0o644))
	}
	if d.undo {
		must(t, os.WriteFile(d.path("all.export"), []byte(r.cli("export", "--all", "--partial")+"\n"), 0o644))
	}
	if d.backup {
		r.cli("backup", d.path("all.backup"))
	}
	if d.extended {
		recordNetworkState(t, d, r.binary)
	}
	if d.files {
		r.archive(d.path("synced.tar.gz"), synced, ".")
		r.killDuringErasure()
	} else {
		must(t, r.server.Kill())
	}
	must(t, r.member.Stop())
	for _, n := range all {
		dir := "."
		if d.secured && n.Name == revokedNode {
			dir = "./security"
		} else if n != r.server && n != r.member {
			continue
		}
		r.archive(d.path(n.Name+".tar.gz"), n.Data(), dir)
	}

	writeCompressed(t, d.path("answers.json.gz"), answers)
	info.Recorded = time.Now().UTC()
	text, err := json.MarshalIndent(info, "", " ")
	must(t, err)
	must(t, os.WriteFile(d.path("cluster.json"), append(text, '\n'), 0o644))
}

// archive writes the directory dir of parent to a gzipped tar file.
func (r *recorder) archive(file, parent, dir string) {
	_, err := agents.Output(exec.CommandContext(r.ctx, "tar", "-czf", file, "--owner=0", "--group=0", "--exclude=meshkv.sock", "-C", parent, dir))
	must(r.t, err)
}

// writeCompressed writes v to a file as gzipped JSON.
func writeCompressed(t *testing.T, path string, v any) {
	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	must(t, errors.Join(json.NewEncoder(w).Encode(v), w.Close()))
	must(t, os.WriteFile(path, compressed.Bytes(), 0o644))
}

// cli runs a command of the released binary against the server.
func (r *recorder) cli(args ...string) string {
	r.t.Helper()
	return r.meshkv(r.server, r.binary, args...)
}

// write sends calls to the server. SESSION stands for the first session that
// they create, and MEMBER for the member's name.
func (r *recorder) write(calls ...call) {
	r.t.Helper()
	session := ""
	for _, w := range calls {
		expand := strings.NewReplacer("SESSION", session, "MEMBER", r.member.Name).Replace
		var reply struct{ ID string }
		if err := r.server.JSON(r.ctx, w.method, expand(w.path), expand(w.body), &reply); err != nil {
			r.t.Fatalf("%s %s: %v", w.method, w.path, err)
		}
		session = cmp.Or(session, reply.ID)
	}
}

// writeExtensions writes what version 0.3.0 added; see dataset.extended.
func (r *recorder) writeExtensions() {
	r.write(
		call{"POST", "/v1/counter/things/expiring-counter", `{"add":1}`},
		call{"POST", "/v1/update/things", `{"changes":[{"verb":"expire","key":"expiring-counter","ttl":"876000h"}]}`}, // store format 2
		call{"PUT", "/v1/kv/locks/expires?ttl=876000h", "in a hundred years"},
		call{"PUT", "/v1/local/services/web-1", `{"name":"web","port":8080,"tags":["v1"],"meta":{"zone":"a"},"checks":[{"ttl":"24h"}]}`},
	)
	file := filepath.Join(r.t.TempDir(), "consul.json")
	must(r.t, os.WriteFile(file, []byte(`[{"key":"flagged","flags":42,"value":"MQ=="}]`), 0o600))
	r.cli("import", "locks", file)
	r.paths = append(slices.Clone(r.paths), "/v1/counter/things/expiring-counter")
	// From its next start, the member keeps an ordered replica for the etcd endpoint.
	r.member.Args = []string{"--etcd", "127.0.0.1:0", "--etcd-keyspace", "locks"}
}

// writeHistory overwrites a key, and returns a time at which the key had its first value. It also
// gives another keyspace a retention of its own.
func (r *recorder) writeHistory() time.Time {
	r.write(
		call{"POST", "/v1/keyspaces/limited/settings", `{"history":"48h"}`},
		call{"PUT", "/v1/kv/things/overwritten?acks=all", "before"},
	)
	at := time.Now().UTC().Truncate(time.Second).Add(time.Second)
	time.Sleep(time.Until(at.Add(time.Second)))
	r.write(call{"PUT", "/v1/kv/things/overwritten?acks=all&durable", "after"})
	r.converge("things")
	return at
}

// writeErasures erases a key and removes a keyspace, in each mode. The erasure moves the
// snapshots of "locks" to version 5.
func (r *recorder) writeErasures() {
	for _, key := range []string{"things/secret", "locks/secret"} {
		r.cli("put", key, "leaked")
		r.cli("put", key, "replaced")
		r.cli("erase", key, "--yes")
	}
	must(r.t, r.CreateStrong(r.ctx, "removed-strong", 3, waitTimeout))
	for _, ks := range []string{"removed-eventual", "removed-strong"} {
		r.cli("put", ks+"/key", "restorable")
		r.cli("keyspace", "set", ks, "--history", "48h") // the default of a strong keyspace ends before the tests start
		r.cli("keyspace", "rm", ks)
	}
}

// killDuringErasure kills the server while its journal has the Raft command of an erasure. A finished
// erasure replaces the journal with a snapshot, so files take the place of the snapshots' directories meanwhile.
func (r *recorder) killDuringErasure() {
	dirs, err := filepath.Glob(filepath.Join(r.server.Data(), "strong/groups/*/snapshots"))
	must(r.t, err)
	for _, dir := range dirs {
		must(r.t, errors.Join(os.Rename(dir, dir+".moved"), os.WriteFile(dir, nil, 0o600)))
	}
	r.cli("put", "own/secret", "leaked")
	r.cli("del", "own/secret")
	at, err := client.Dial(r.ctx, r.socket(), nil)
	must(r.t, err)
	defer at.Close()
	_, err = at.Erase(r.ctx, "own", "secret")
	must(r.t, err)
	r.converge("_keyspaces") // the member stores the record of the erasure
	must(r.t, r.server.Kill())
	for _, dir := range dirs {
		must(r.t, errors.Join(os.Remove(dir), os.Rename(dir+".moved", dir)))
	}
}

// socket returns the address of a secured server's admin socket.
func (r *recorder) socket() string { return "unix://" + filepath.Join(r.server.Data(), "meshkv.sock") }

// moveConsulPrefix moves the prefix NAME/ of the strong keyspace "own" to the eventual keyspace NAME.
func (r *recorder) moveConsulPrefix(name string) {
	r.cli("put", "own/"+name+"/key", "moved")
	r.cli("keyspace", "set", name, "--consul-keyspace", "own", "--consul-prefix", name+"/")
	r.paths = append(slices.Clone(r.paths), "/v1/keys/"+name+"?values")
}

// writePush pushes a directory, and syncs it to dir.
func (r *recorder) writePush(dir string) {
	source := r.t.TempDir()
	file := filepath.Join(source, pushedFile)
	must(r.t, os.MkdirAll(filepath.Dir(file), 0o755))
	must(r.t, os.WriteFile(file, []byte(pushedText), 0o644))
	r.cli("files", "push", source, "deploy/site", "--wait", "0")
	sync, err := agents.Start(exec.Command(r.binary, "files", "sync", "deploy/site", dir, "--addr", r.socket()), "")
	must(r.t, err)
	defer sync.Kill()
	must(r.t, r.Await(r.ctx, []*lab.Node{r.server}, waitTimeout, "apply the push", func(*lab.Node) (bool, error) {
		return findField(r.cli("files", "status", "deploy/site", "-o", "json"), "state") == "ok", nil
	}))
}

// networkScript prepares an empty network namespace for a container network of one host.
const networkScript = `
ip link set lo up
ip link add underlay type veth peer name peer
ip addr add 192.0.2.1/24 dev underlay
ip link set underlay up
ip link set peer up
`

// vxlanScript runs the host until it has stored its state in the directory net.
const vxlanScript = `
"$0" agent --name n1 --data-dir data --server --bootstrap-servers n1 &
"$0" wait --timeout 1m
"$0" net init 10.42.0.0/16 --timeout 1m
"$0" net run --runtime cni --runtime-path /run/cni --underlay underlay --state-dir net &
until [ -s net/state.json ]; do kill -0 $!; sleep 0.1; done
`

// wireGuardScript runs the host in a secured cluster, until it has also stored its signed record.
const wireGuardScript = `
export MESHKV_ADDR=unix://$PWD/data/meshkv.sock
"$0" agent --name n1 --data-dir data --init --advertise 192.0.2.1:7950 &
"$0" wait --timeout 1m
"$0" net init 10.42.0.0/16 --tunnel wireguard --timeout 1m
"$0" net run --runtime cni --runtime-path /run/cni --underlay underlay --state-dir net &
until grep -qs signature net/peers.json; do kill -0 $!; sleep 0.1; done
"$0" ca show --data-dir data -o raw >net/ca.pem
`

// namedNetworkScript continues wireGuardScript until the host has stored a named network.
const namedNetworkScript = `
"$0" net create shop
until grep -qs shop net/state.json && grep -qs shop net/peers.json; do kill -0 $!; sleep 0.1; done
`

// recordNetworkState stores the files of "meshkv net run". It needs root.
func recordNetworkState(t *testing.T, d dataset, binary string) {
	script, files := vxlanScript, []string{"state.json"}
	if d.undo {
		script, files = wireGuardScript, append(files, "peers.json", "ca.pem")
	}
	if d.files {
		script += namedNetworkScript
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*waitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "unshare", "--net", "--pid", "--kill-child", "--mount-proc", "sh", "-ec", "mount -t tmpfs tmpfs /run"+networkScript+script, binary)
	cmd.Dir = t.TempDir()
	_, err := agents.Output(cmd)
	must(t, err)
	for _, file := range files {
		text, err := os.ReadFile(filepath.Join(cmd.Dir, "net", file))
		must(t, err)
		must(t, os.WriteFile(d.path(file), text, 0o644))
	}
}

// writeSnapshots makes the server snapshot a shared Raft log and a keyspace's
// own log, which have different formats. A regular snapshot needs thousands of
// log entries, too many for testdata. Recovery writes one at once, so the other
// two servers are removed and the keyspaces are recovered.
func (r *recorder) writeSnapshots(version int) {
	r.write(call{"POST", "/v1/keyspaces/own", `{"mode":"strong","voters":3,"own_log":true}`})
	must(r.t, r.AwaitServing(r.ctx, "own", waitTimeout))
	keyspaces := []string{"locks", "own"}
	for _, ks := range keyspaces {
		if version >= 2 { // a value above 1 MiB raises the keyspace to level 1, and its snapshots to version 2
			r.write(call{"PUT", "/v1/kv/" + ks + "/large", strings.Repeat("x", 1<<20+1)}, call{"DELETE", "/v1/kv/" + ks + "/large", ""})
		}
		r.write(call{"PUT", "/v1/kv/" + ks + "/in-snapshot", "before"})
		must(r.t, r.AwaitServing(r.ctx, ks, waitTimeout))
	}
	if version >= 3 { // a restore starts an epoch, which moves "own" to version 3
		file := filepath.Join(r.t.TempDir(), "backup")
		r.cli("backup", file, "--keyspaces", "own")
		r.cli("restore", file, "--wins", "backup")
	}
	if version >= 5 { // a fence moves "own" to version 5
		r.moveConsulPrefix("snapshotted")
	}
	r.converge("things")

	lost := r.Others(r.server, r.member)
	must(r.t, lab.Kill(lost...))
	r.Nodes = []*lab.Node{r.server, r.member}
	for _, gone := range lost {
		must(r.t, r.Await(r.ctx, r.Nodes, waitTimeout, "see "+gone.Name+" failed", func(n *lab.Node) (bool, error) {
			status, err := n.Members(r.ctx)
			return status[gone.Name] == string(client.MemberFailed), err
		}))
		r.cli("force-leave", gone.Name)
	}
	for _, ks := range []string{"_system", "locks", "own"} {
		r.cli("keyspace", "recover", ks, "--survivor", r.server.Name, "--yes")
	}
	for _, ks := range keyspaces {
		must(r.t, r.AwaitServing(r.ctx, ks, waitTimeout))
		r.write(call{"PUT", "/v1/kv/" + ks + "/in-journal", "after"})
	}
	r.paths = append(slices.Clone(r.paths), "/v1/keys/own?values")
}

// writeSecurityRecords creates clients, tokens and a revocation.
func (r *recorder) writeSecurityRecords(info *clusterInfo) {
	info.AdminToken = r.server.AccessToken()
	info.ReaderToken = r.cli("token", "reader", "--read", "things", "-o", "raw")
	info.RemovedToken = r.cli("token", "removed", "--read", "*", "-o", "raw")
	r.cli("token", "rm", "removed")
	r.cli("revoke", revokedNode)
	info.JoinToken, _, _ = strings.Cut(r.cli("join-token", "--valid", "0", "-o", "raw"), "@")
	must(r.t, r.Await(r.ctx, r.Nodes, waitTimeout, "admit the new client", func(n *lab.Node) (bool, error) {
		return n.Admits(r.ctx, info.ReaderToken)
	}))
}

// writeSiblings writes one key concurrently: each node puts it while the other is down.
func (r *recorder) writeSiblings() {
	const path = "/v1/kv/things/siblings?durable"
	r.converge("things")
	must(r.t, r.member.Stop())
	must(r.t, r.server.Do(r.ctx, "PUT", path, "one", nil))
	must(r.t, r.server.Stop())
	must(r.t, r.Start(r.member))
	r.awaitMembers([]*lab.Node{r.member})
	must(r.t, r.member.Do(r.ctx, "PUT", path, "two", nil))
	must(r.t, r.Start(r.server))
	must(r.t, r.AwaitServing(r.ctx, "locks", waitTimeout))
	for _, ks := range []string{"things", "ordered", "limited"} {
		r.converge(ks)
	}
}
