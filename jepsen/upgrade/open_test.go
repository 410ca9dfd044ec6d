package upgrade

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/files"
	"github.com/meshkv/meshkv/internal/cli/files/livedir"
	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/trust"
)

// The data directories of each release open, both after a crash and after a clean
// shutdown. The nodes repeat every recorded answer, possibly with new fields.
func TestOpenReleasedDirectories(t *testing.T) {
	for _, d := range datasets {
		t.Run(d.name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				s := reopen(t, c, d)
				s.checkAnswers()
				s.checkStrongState()
				if d.extended {
					s.checkService()
				}
				if d.undo {
					s.checkHistory()
				}
				if d.files {
					s.checkErasures()
					s.checkConsulPrefixes()
					s.checkPush()
				}
				if d.secured {
					s.checkSecurityRecords()
				}
			})
		})
	}
}

// A member serves its stored ordered replica while no server is running.
func TestOpenReleasedOrderedReplicas(t *testing.T) {
	for _, d := range datasets {
		if !d.extended {
			continue
		}
		nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
			s := &reopened{t: t, cluster: c, dataset: d, info: d.info(t)}
			time.Sleep(time.Until(s.info.Recorded.Add(time.Hour)))
			m := s.machine(node.Config{Name: s.info.Member})
			m.Start()
			m.Node.KeepOrderedReplica("locks")
			read := &client.StrongCall{Kind: client.CallTxn, Local: true, Txn: &client.Txn{Then: []client.TxnOp{{Get: &client.TxnGet{Key: "flagged"}}}}}
			nodetest.AwaitNil(t, func() error {
				r, err := m.Node.StrongCall(t.Context(), "locks", read)
				if err != nil {
					return err
				}
				if e := r.Txn.Results[0].Entries; len(e) != 1 || string(e[0].Value) != "1" || e[0].Flags != 42 {
					return fmt.Errorf("%s: got %+v, want the value 1 with the flags 42", d.name, e)
				}
				return nil
			})
		})
	}
}

// The state file of "meshkv net run" keeps every field.
func TestOpenReleasedNetworkState(t *testing.T) {
	for _, d := range datasets {
		if !d.extended {
			continue
		}
		stored, err := os.ReadFile(d.path("state.json"))
		must(t, err)
		state, err := containernet.LoadState(d.path(""))
		must(t, err)
		loaded, err := json.Marshal(state)
		must(t, err)
		if err := compareAnswers(answer{Body: string(stored)}, answer{Body: string(loaded)}, "format"); err != nil {
			t.Errorf("%s: %v", d.name, err)
		}
	}
}

// A reopened is a cluster that runs on the data directories of a dataset.
type reopened struct {
	t              *testing.T
	cluster        *nodetest.Cluster
	dataset        dataset
	info           clusterInfo
	server, member *nodetest.Machine
}

// reopen starts the dataset's nodes one virtual hour after they were recorded, so
// their certificates are valid whatever the real date is.
func reopen(t *testing.T, c *nodetest.Cluster, d dataset) *reopened {
	s := &reopened{t: t, cluster: c, dataset: d, info: d.info(t)}
	time.Sleep(time.Until(s.info.Recorded.Add(time.Hour)))
	s.server = s.machine(node.Config{Name: s.info.Server, Server: true})
	s.checkSnapshotVersion()
	s.server.Start()
	s.member = s.machine(node.Config{Name: s.info.Member, Join: []string{s.server.Node.MeshAddr()}})
	s.member.Start()
	nodetest.AwaitReady(t, s.server, s.member)
	nodetest.AwaitVoters(t, "locks", 1, s.server, s.member)
	return s
}

// machine returns a stopped machine with the stored data directory of cfg.Name.
func (s *reopened) machine(cfg node.Config) *nodetest.Machine {
	m := s.cluster.NewMachine(cfg)
	must(s.t, os.MkdirAll(m.Disk.Dir, 0o700))
	s.extract(cfg.Name+".tar.gz", m.Disk.Dir)
	return m
}

// extract unpacks an archive of the dataset into dir.
func (s *reopened) extract(file, dir string) {
	archive := tar.NewReader(s.dataset.gunzip(s.t, file))
	for {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		must(s.t, err)
		path, perm := filepath.Join(dir, h.Name), h.FileInfo().Mode().Perm()
		if h.Typeflag == tar.TypeDir {
			must(s.t, os.MkdirAll(path, perm))
			continue
		}
		if h.Typeflag == tar.TypeSymlink {
			must(s.t, os.Symlink(h.Linkname, path))
			continue
		}
		data, err := io.ReadAll(archive)
		must(s.t, err)
		must(s.t, os.WriteFile(path, data, perm))
	}
}

// checkSnapshotVersion checks that the dataset contains the Raft snapshots that it
// is meant to cover: one of a shared log and one of a keyspace's own log.
func (s *reopened) checkSnapshotVersion() {
	if s.dataset.snapshotVersion == 0 {
		return
	}
	files, err := filepath.Glob(filepath.Join(s.server.Disk.Dir, "strong/groups/*/snapshots/*/state.bin"))
	must(s.t, err)
	var own, shared bool
	for _, file := range files {
		data, err := os.ReadFile(file)
		must(s.t, err)
		// The magic is followed by a 4-byte length and a msgpack array [kind, version, ...].
		prefix, head, _ := bytes.Cut(data, []byte("meshkvSM"))
		if len(head) > 6 && head[4] == 0xdc { // an array of 16 or more elements has a longer header
			head = head[2:]
		}
		switch {
		case len(head) <= 6 || strings.Contains(file, "_system"):
		case bytes.Contains(prefix, []byte("mkvlogs1")):
			shared = shared || int(head[6]) == s.dataset.snapshotVersion
		default:
			own = own || int(head[6]) == cmp.Or(s.dataset.ownSnapshotVersion, s.dataset.snapshotVersion)
		}
	}
	if !own || !shared {
		s.t.Fatalf("snapshots of version %d: own log %v, shared log %v; want both among %q", s.dataset.snapshotVersion, own, shared, files)
	}
}

// request calls the HTTP API of a node, over TLS if there is an access token.
func (s *reopened) request(m *nodetest.Machine, token, method, path, body string) answer {
	s.t.Helper()
	hc, scheme := m.HTTPClient(), "http://"
	if token != "" {
		hc.Transport.(*http.Transport).TLSClientConfig, scheme = s.tlsConfig(token), "https://"
	}
	req, err := http.NewRequestWithContext(s.t.Context(), method, scheme+m.Node.APIAddr()+path, strings.NewReader(body))
	must(s.t, err)
	resp, err := hc.Do(req)
	must(s.t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	must(s.t, err)
	return answer{Node: m.Name(), Path: path, Status: resp.StatusCode, Body: string(text)}
}

func (s *reopened) tlsConfig(accessToken string) *tls.Config {
	token, err := trust.ParseAccessToken(accessToken)
	must(s.t, err)
	config, err := token.Dial(time.Now, "http/1.1")
	must(s.t, err)
	return config
}

// call sends a request to the server that must succeed, and decodes the response.
func (s *reopened) call(method, path, body string, reply any) {
	s.t.Helper()
	a := s.request(s.server, s.info.AdminToken, method, path, body)
	if a.Status != http.StatusOK {
		s.t.Fatalf("%s %s: %d %s", method, path, a.Status, a.Body)
	}
	must(s.t, json.Unmarshal([]byte(a.Body), reply))
}

func (s *reopened) checkAnswers() {
	machines := map[string]*nodetest.Machine{s.info.Server: s.server, s.info.Member: s.member}
	for _, want := range s.dataset.answers(s.t) {
		got := s.request(machines[want.Node], s.info.AdminToken, "GET", want.Path, "")
		if want.Status != http.StatusOK && got.Status == want.Status {
			continue // the bodies of errors are not recorded
		}
		// The ignored fields depend on how often a node has started.
		if err := compareAnswers(want, got, "clock", "rights", "origin"); err != nil {
			s.t.Errorf("%s at %s: %v", want.Path, want.Node, err)
		}
	}
}

// checkHistory checks that the overwritten value, "before" in base64, can still be read.
func (s *reopened) checkHistory() {
	got := s.request(s.member, s.info.AdminToken, "GET", "/v1/past/things/overwritten?at="+s.info.Overwritten.Format(time.RFC3339), "")
	if err := compareAnswers(answer{Status: http.StatusOK, Body: `{"entry":{"value":"YmVmb3Jl"}}`}, got); err != nil {
		s.t.Errorf("stored history: %v in %s", err, got.Body)
	}
}

// checkErasures checks that the erasures are finished, that the interrupted one continues, and that
// the removed keyspaces have their copies.
func (s *reopened) checkErasures() {
	for _, ks := range []string{"things", "locks"} {
		e, err := s.server.Node.Erasure(s.t.Context(), ks, "secret")
		if err != nil || !e.Done() {
			s.t.Errorf("stored erasure in %s: got %+v, %v; want it done", ks, e, err)
		}
	}
	nodetest.Await(s.t, "the interrupted erasure is done", func() bool {
		e, err := s.server.Node.Erasure(s.t.Context(), "own", "secret")
		return err == nil && e.Done()
	})
	for _, ks := range []string{"removed-eventual", "removed-strong"} {
		removed, err := s.server.Node.RemovedKeyspaces(s.t.Context(), ks)
		if err != nil || len(removed) != 1 || len(removed[0].Copies) == 0 || removed[0].Copies[0].Writes == 0 {
			s.t.Errorf("stored removal of %s: got %+v, %v; want one, with a copy of its writes", ks, removed, err)
		}
		if r, err := s.server.Node.RestoreKeyspace(s.t.Context(), ks, nil); err != nil || r.Keyspaces[0].Put == 0 {
			s.t.Errorf("restore the stored removal of %s: got %+v, %v", ks, r, err)
		}
	}
}

// checkConsulPrefixes checks that the moved prefixes are still mounted and fenced. One fence is
// in a Raft snapshot, and the other in the journal.
func (s *reopened) checkConsulPrefixes() {
	for _, ks := range []string{"snapshotted", "journaled"} {
		var info client.KeyspaceInfo
		s.call("GET", "/v1/keyspaces/"+ks, "", &info)
		if info.ConsulPrefix != ks+"/" {
			s.t.Errorf("%s serves the Consul prefix %q, want %s/", ks, info.ConsulPrefix, ks)
		}
		if a := s.request(s.server, s.info.AdminToken, "PUT", "/v1/kv/own/"+ks+"/key", "v"); a.Status != http.StatusConflict {
			s.t.Errorf("writing behind the fence of %s/: %d %s, want a conflict", ks, a.Status, a.Body)
		}
	}
}

// checkPush checks that the stored directory is intact, and that a new host can apply the stored push.
func (s *reopened) checkPush() {
	if runtime.GOOS == "windows" {
		return // it has no "files sync"
	}
	source, stored, empty := files.Address{Keyspace: "deploy", Name: "site"}, s.t.TempDir(), s.t.TempDir()
	s.extract("synced.tar.gz", stored)
	dir, err := livedir.Open(stored, source.String(), livedir.Options{})
	must(s.t, err)
	defer dir.Close()
	missing, err := dir.Repair()
	if err != nil || len(missing) > 0 || !dir.Intact() || dir.State().Live.Files != 1 {
		s.t.Errorf("stored directory: got %+v without %q, %v; want an intact push of one file", dir.State(), missing, err)
	}

	c := s.server.Client(&client.DialOptions{AccessToken: s.info.AdminToken})
	ctx, cancel := context.WithTimeout(s.t.Context(), 3*time.Second)
	defer cancel()
	must(s.t, files.Sync(ctx, files.SyncOptions{
		Source: source, Dir: empty, Host: "new", Logger: slog.New(slog.NewTextHandler(s.t.Output(), nil)),
		Dial: func(context.Context) (files.Node, error) { return c, nil },
	}))
	for _, dir := range []string{stored, empty} {
		if got, err := os.ReadFile(filepath.Join(dir, pushedFile)); string(got) != pushedText {
			s.t.Errorf("pushed file: got %q, %v; want %q", got, err, pushedText)
		}
	}
}

// checkService checks that the server has registered its stored services again.
func (s *reopened) checkService() {
	instances := `{"service":{"id":"web-1","name":"web","port":8080,"tags":["v1"],"meta":{"zone":"a"}},"checks":[{"id":"service:web-1"}]}`
	if s.dataset.undo {
		instances += `,{"service":` + taggedService + `}`
	}
	if s.dataset.files {
		instances += `,{"service":` + serviceWithPorts + `}`
	}
	want := `{"instances":[` + instances + `]}`
	got := s.request(s.server, s.info.AdminToken, "GET", "/v1/local/services", "")
	if err := compareAnswers(answer{Status: http.StatusOK, Body: want}, got); err != nil {
		s.t.Errorf("stored service: %v in %s", err, got.Body)
	}
}

// checkStrongState checks state that only writes reveal: the results of request
// IDs, the exclusion of a held lock, and the last fencing token.
func (s *reopened) checkStrongState() {
	var stored, repeated struct{ Version string }
	s.call("GET", "/v1/keys/locks?prefix=once", "", &stored)
	s.call("PUT", "/v1/kv/locks/once?request-id=first", "once", &repeated)
	if repeated != stored {
		s.t.Errorf("repeating a request ID returned version %s, want the original %s", repeated.Version, stored.Version)
	}

	var session struct{ ID string }
	s.call("POST", "/v1/session/locks", `{}`, &session)
	claim := fmt.Sprintf(`{"session":%q}`, session.ID)
	if a := s.request(s.server, s.info.AdminToken, "POST", "/v1/lock/locks/lock", claim); a.Status != http.StatusConflict {
		s.t.Errorf("acquiring a held lock: %d %s, want a conflict", a.Status, a.Body)
	}
	var held struct{ Token uint64 }
	s.call("POST", "/v1/lock/locks/new", claim, &held)
	if held.Token <= 5 {
		s.t.Errorf("new fencing token is %d, but the released binary had issued 5", held.Token)
	}
}

// checkSecurityRecords checks that the stored permissions, tokens, revocation and
// CA key still have their effect.
func (s *reopened) checkSecurityRecords() {
	for _, m := range []*nodetest.Machine{s.server, s.member} {
		for _, tc := range []struct {
			client, token, method, path string
			want                        int
		}{
			{"reader", s.info.ReaderToken, "GET", "/v1/kv/things/text", http.StatusOK},
			{"reader", s.info.ReaderToken, "PUT", "/v1/kv/things/text", http.StatusForbidden},
			{"reader", s.info.ReaderToken, "GET", "/v1/kv/locks/text", http.StatusForbidden},
			{"removed client", s.info.RemovedToken, "GET", "/v1/kv/things/text", http.StatusUnauthorized},
		} {
			if a := s.request(m, tc.token, tc.method, tc.path, ""); a.Status != tc.want {
				s.t.Errorf("%s %s by %s at %s: %d %s, want %d", tc.method, tc.path, tc.client, m.Name(), a.Status, a.Body, tc.want)
			}
		}
	}

	seed := s.server.Node.MeshAddr()
	revoked := s.machine(node.Config{Name: revokedNode, Join: []string{seed}})
	err := revoked.TryStart()
	if err == nil {
		nodetest.Await(s.t, "the revoked node has exited", func() bool { return !revoked.Running() })
		err = revoked.Node.Err()
	}
	if !errors.Is(err, trust.ErrRevoked) {
		s.t.Errorf("revoked node exited with %v, want %v", err, trust.ErrRevoked)
	}

	joined := s.cluster.Start(node.Config{Name: "new", Join: []string{s.info.JoinToken + "@" + seed}})
	nodetest.AwaitReady(s.t, s.server, s.member, joined)
}
