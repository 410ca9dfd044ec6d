package vault

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/join"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// newCluster creates a cluster and returns the vault of its first server.
func newCluster(dir string) *Vault {
	return must(Begin(dir, "host-1", netip.MustParseAddr("10.0.0.1"), time.Now))
}

// revoke signs and merges a revocation of the named node.
func (v *Vault) revoke(name string) (*trust.Record, error) {
	return v.Change(func(s *trust.Store, a *trust.Authority) (*trust.Record, error) {
		return s.Revoke(a, trust.AboutNode, name, v.Now())
	})
}

// A host adapts a Vault to join.Host.
type host struct{ *Vault }

func (host) Servers() []string                              { return []string{"10.0.0.1:7950"} }
func (host) Free(context.Context, string, trust.Kind) error { return nil }

// serve handles one enrollment connection, as the mesh port would.
func (v *Vault) serve(conn net.Conn) {
	defer conn.Close()
	secured := tls.Server(conn, v.Accept())
	if secured.Handshake() == nil {
		_, _ = join.Serve(context.Background(), secured, host{v}, v.Authority(), v.Now())
	}
}

// enroll enrolls a new node through v.
func (v *Vault) enroll(t *testing.T, kind trust.Kind, name string) *join.Welcome {
	t.Helper()
	token := must(v.Authority().JoinToken(trust.JoinToken{Kind: kind}, v.Now()))
	near, far := net.Pipe()
	go v.serve(far)
	w, err := join.Join(context.Background(), near, token, name, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	return w
}

// checkPacketExchange checks that a and b can decrypt each other's packets.
func checkPacketExchange(t *testing.T, a, b *Vault) {
	t.Helper()
	for _, pair := range [][2]*Vault{{a, b}, {b, a}} {
		sealed, err := pair[0].Seal(nil, []byte("ping"))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := pair[1].Open(nil, sealed); err != nil || string(got) != "ping" {
			t.Errorf("got %q, %v, want ping", got, err)
		}
	}
}

func TestVaultReopens(t *testing.T) {
	dir := t.TempDir()
	if _, err := Open(dir, time.Now); !errors.Is(err, ErrNone) {
		t.Fatalf("an empty directory: got %v, want ErrNone", err)
	}
	first := newCluster(dir)
	must(first.revoke("host-9"))
	again, err := Open(dir, time.Now)
	if err != nil || len(again.Warnings()) > 0 {
		t.Fatalf("got %v, %v", err, again.Warnings())
	}
	if again.ID() != first.ID() || again.Authority().Hash != first.Authority().Hash {
		t.Errorf("got %v, want %v", again.ID(), first.ID())
	}
	if err := again.Check(trust.ID{Cluster: first.ID().Cluster, Kind: trust.Member, Name: "host-9"}); !errors.Is(err, trust.ErrRevoked) {
		t.Errorf("a revoked node: got %v, want ErrRevoked", err)
	}
	if !first.First() || !again.First() {
		t.Error("First() = false on the node that created the cluster")
	}
	checkPacketExchange(t, first, again)
	for _, kind := range []trust.Kind{trust.Member, trust.Server} {
		dir := t.TempDir()
		kept := must(Keep(dir, first.enroll(t, kind, "host-2"), time.Now))
		read := must(Open(dir, time.Now))
		if read.ID() != kept.ID() || read.ID().Kind != kind || (read.Authority() != nil) != (kind == trust.Server) || read.First() {
			t.Errorf("%v: got %v with authority %v", kind, read.ID(), read.Authority())
		}
		checkPacketExchange(t, first, read)
	}
}

// A server whose name was once revoked reissues its own certificate with Found, as it
// would after expiry. The records and the revocation count must carry over.
func TestFoundKeepsRecords(t *testing.T) {
	dir := t.TempDir()
	first := newCluster(dir)
	for _, name := range []string{"host-1", "host-9"} {
		must(first.revoke(name))
	}
	again := must(Found(dir, first.Authority(), "host-1", netip.Addr{}, time.Now))
	if err := first.Check(again.ID()); err != nil {
		t.Errorf("others refuse the new certificate: %v", err)
	}
	if again.Digest() != first.Digest() || must(Open(dir, time.Now)).Digest() != first.Digest() {
		t.Error("the records changed")
	}
	if other := newCluster(dir); other.Check(trust.ID{Cluster: other.ID().Cluster, Name: "host-9"}) != nil {
		t.Error("a new cluster has the records of the former one")
	}
}

func TestVaultWithoutDirectory(t *testing.T) {
	if _, err := Open("", time.Now); !errors.Is(err, ErrNone) {
		t.Errorf("got %v, want ErrNone", err)
	}
	first := newCluster("")
	checkPacketExchange(t, first, must(Keep("", first.enroll(t, trust.Member, "host-2"), time.Now)))
}

func TestModes(t *testing.T) {
	dir := t.TempDir()
	newCluster(dir)
	folder := filepath.Join(dir, "security")
	modes := func() (wrong []string) {
		_ = filepath.Walk(folder, func(path string, info os.FileInfo, _ error) error {
			if mode := info.Mode().Perm(); info.IsDir() && mode != 0o700 || !info.IsDir() && mode != 0o600 {
				wrong = append(wrong, path)
			}
			return nil
		})
		return wrong
	}
	if wrong := modes(); len(wrong) > 0 {
		t.Errorf("others may read %v", wrong)
	}
	for path, mode := range map[string]os.FileMode{folder: 0o755, filepath.Join(folder, "node.pem"): 0o644} {
		if err := os.Chmod(path, mode); err != nil {
			t.Fatal(err)
		}
	}
	v := must(Open(dir, time.Now))
	if wrong := modes(); len(wrong) > 0 || len(v.Warnings()) != 2 {
		t.Errorf("others may read %v, warnings %q", wrong, v.Warnings())
	}
}

// A revocation merged at another node signals Changed and updates that node's packet
// key.
func TestRecordsSpread(t *testing.T) {
	first := newCluster("")
	dir := t.TempDir()
	second := must(Keep(dir, first.enroll(t, trust.Member, "host-2"), time.Now))
	if _, err := second.revoke("host-9"); !errors.Is(err, ErrNoAuthority) {
		t.Errorf("a plain member signs: got %v, want ErrNoAuthority", err)
	}
	changed := second.Changed()
	record := must(first.revoke("host-9"))
	sealed := must(first.Seal(nil, []byte("ping")))
	if _, err := second.Open(nil, sealed); !errors.Is(err, trust.ErrPacketKey) {
		t.Errorf("before merging the record: got %v, want ErrPacketKey", err)
	}
	for _, want := range []int{1, 0} {
		if added, err := second.Merge(record); err != nil || len(added) != want {
			t.Errorf("got %d new records, %v, want %d", len(added), err, want)
		}
	}
	<-changed
	select {
	case <-second.Changed():
		t.Error("woken without a change")
	default:
	}
	checkPacketExchange(t, first, second)
	checkPacketExchange(t, first, must(Open(dir, time.Now)))
}

// Calling Now inside Trust must not deadlock while another goroutine waits to change
// the records.
func TestNowInsideTrust(t *testing.T) {
	v := newCluster("")
	changed, read := v.Changed(), make(chan struct{})
	go v.Trust(func(*trust.Store) {
		go func() {
			if _, err := v.revoke("host-9"); err != nil {
				t.Error(err)
			}
		}()
		for v.mu.TryRLock() { // spin until the writer is waiting for the lock
			v.mu.RUnlock()
			runtime.Gosched()
		}
		v.Now()
		close(read)
	})
	select {
	case <-read:
	case <-time.After(time.Minute):
		t.Fatal("deadlock between Now and a pending writer")
	}
	<-changed
}

func TestNews(t *testing.T) {
	v := newCluster("")
	_, before, _ := v.News(0)
	r := must(v.revoke("host-9"))
	if added, total, complete := v.News(before); len(added) != 1 || added[0] != r || total != before+1 || !complete {
		t.Errorf("got %v, %d, %v, want the one record", added, total, complete)
	}
	if added, _, complete := v.News(before + 1); len(added) > 0 || !complete {
		t.Errorf("got %v, %v, want nothing", added, complete)
	}
	for range maxRecent {
		must(v.revoke("host-9"))
	}
	if added, _, complete := v.News(before); len(added) != maxRecent || complete {
		t.Errorf("got %d, whole %v, want the last %d", len(added), complete, maxRecent)
	}
	if added, _, complete := v.News(before + 1); len(added) != maxRecent || !complete {
		t.Errorf("got %d, whole %v, want all %d", len(added), complete, maxRecent)
	}
}

// A record takes effect even if saving it fails, and a later Merge saves it.
func TestRecordsApplyWhenSaveFails(t *testing.T) {
	dir := t.TempDir()
	v := newCluster(dir)
	in := filepath.Join(dir, "security", "records.new") // a directory at the temporary file's path makes the write fail
	if err := os.Mkdir(in, 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := v.revoke("host-9"); err == nil {
		t.Error("the failed save was not reported")
	}
	revoked := trust.ID{Cluster: v.ID().Cluster, Kind: trust.Member, Name: "host-9"}
	if err := v.Check(revoked); !errors.Is(err, trust.ErrRevoked) {
		t.Errorf("got %v, want ErrRevoked", err)
	}
	if err := os.Remove(in); err != nil {
		t.Fatal(err)
	}
	if _, err := v.Merge(); err != nil {
		t.Fatal(err)
	}
	if err := must(Open(dir, time.Now)).Check(revoked); !errors.Is(err, trust.ErrRevoked) {
		t.Errorf("after a restart: got %v, want ErrRevoked", err)
	}
}

func TestRenew(t *testing.T) {
	first := newCluster("")
	dir := t.TempDir()
	second := must(Keep(dir, first.enroll(t, trust.Member, "host-2"), time.Now))
	before := must(second.Identity().Encode())
	near, far := net.Pipe()
	go first.serve(far)
	var w *join.Welcome
	second.Trust(func(s *trust.Store) {
		w = must(join.Renew(context.Background(), near, second.Identity(), s.Authorities(), time.Now))
	})
	if err := second.Renew(w); err != nil {
		t.Fatal(err)
	}
	kept := must(must(Open(dir, time.Now)).Identity().Encode())
	if bytes.Equal(kept, before) || !bytes.Equal(kept, must(second.Identity().Encode())) {
		t.Error("the new certificate is not the one on disk")
	}
	addr := netip.MustParseAddr("10.0.0.7")
	if err := second.Sign(addr); !errors.Is(err, ErrNoAuthority) {
		t.Errorf("a plain member signs its certificate: got %v, want ErrNoAuthority", err)
	}
	id := first.ID()
	if err := first.Sign(addr); err != nil || first.ID() != id || first.Identity().Terms().Addr != addr {
		t.Errorf("a server signs its certificate: got %v, %v, %v, want %v, %v", err, first.ID(), first.Identity().Terms().Addr, id, addr)
	}
	if err := second.Renew(first.enroll(t, trust.Member, "host-3")); !errors.Is(err, trust.ErrIdentity) {
		t.Errorf("the certificate of another node: got %v, want ErrIdentity", err)
	}
}

// TestOpenDamaged opens directories in which a file is corrupt or missing.
func TestOpenDamaged(t *testing.T) {
	for _, c := range []struct {
		file, text string
		want       error
		warning    string
	}{
		{"node.pem", "x", trust.ErrIdentity, ""},
		{"authority.pem", "x", trust.ErrAuthority, ""},
		{"authority.pem", "", nil, "is missing"},
		{"records", "x", nil, "fetched from other nodes"},
		{"records", "", nil, ""},
	} {
		dir := t.TempDir()
		newCluster(dir)
		path := filepath.Join(dir, "security", c.file)
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		if c.text != "" {
			if err := os.WriteFile(path, []byte(c.text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		v, err := Open(dir, time.Now)
		if !errors.Is(err, c.want) {
			t.Errorf("%s %q: got %v, want %v", c.file, c.text, err, c.want)
		}
		if err != nil {
			continue
		}
		if _, err := v.Seal(nil, []byte("ping")); err != nil {
			t.Errorf("%s %q: %v", c.file, c.text, err)
		}
		if got := strings.Join(v.Warnings(), "\n"); !strings.Contains(got, c.warning) || (got == "") != (c.warning == "") {
			t.Errorf("%s %q: got warnings %q, want one with %q", c.file, c.text, got, c.warning)
		}
	}
}

func TestRepeatedChangeSavesTheFirst(t *testing.T) {
	dir := t.TempDir()
	v := newCluster(dir)
	obstacle := filepath.Join(dir, "security", "records.new")
	if err := os.Mkdir(obstacle, 0o700); err != nil {
		t.Fatal(err)
	}
	errDone := errors.New("already revoked")
	repeat := func() error {
		_, err := v.Change(func(*trust.Store, *trust.Authority) (*trust.Record, error) { return nil, errDone })
		return err
	}
	_, first := v.revoke("host-9")
	if second := repeat(); first == nil || errors.Is(second, errDone) {
		t.Errorf("got %v and %v, want the failed save twice", first, second)
	}
	if err := errors.Join(os.Remove(obstacle), repeat()); !errors.Is(err, errDone) {
		t.Fatal(err)
	}
	revoked := trust.ID{Cluster: v.ID().Cluster, Kind: trust.Member, Name: "host-9"}
	if err := must(Open(dir, time.Now)).Check(revoked); !errors.Is(err, trust.ErrRevoked) {
		t.Errorf("after a restart: got %v, want ErrRevoked", err)
	}
}

func TestChangeThatCannotBeSavedHasNoEffect(t *testing.T) {
	dir := t.TempDir()
	v := newCluster(dir)
	obstacle := filepath.Join(dir, "security", "records.new")
	if err := os.Mkdir(obstacle, 0o700); err != nil {
		t.Fatal(err)
	}
	grant := func(s *trust.Store, a *trust.Authority) (*trust.Record, error) {
		return s.Change(a, trust.Statement{About: trust.AboutClient, Name: "web", Grants: trust.Grants{must(trust.ParseGrant(trust.Read, "config"))}}, time.Now())
	}
	before := v.Digest()
	if _, err := v.Change(grant); err == nil || v.Digest() != before {
		t.Errorf("got %v, want an error and no change", err)
	}
	if err := os.Remove(obstacle); err != nil {
		t.Fatal(err)
	}
	must(v.Change(grant))
	if got := must(Open(dir, time.Now)).Digest(); got == before || got != v.Digest() {
		t.Error("the repeated change was not saved")
	}
}
