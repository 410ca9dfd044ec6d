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

// begun is the first server of a cluster.
func begun(dir string) *Vault {
	return must(Begin(dir, "host-1", netip.MustParseAddr("10.0.0.1"), time.Now))
}

// revoke signs one more revocation of a name.
func (v *Vault) revoke(name string) (*trust.Record, error) {
	return v.Change(func(s *trust.Store, a *trust.Authority) (*trust.Record, error) {
		return s.Revoke(a, trust.AboutNode, name, v.Now())
	})
}

// A host answers machines that join v.
type host struct{ *Vault }

func (host) Servers() []string                              { return []string{"10.0.0.1:7950"} }
func (host) Free(context.Context, string, trust.Kind) error { return nil }

// serve answers one stream as the mesh port does.
func (v *Vault) serve(conn net.Conn) {
	defer conn.Close()
	secured := tls.Server(conn, v.Accept())
	if secured.Handshake() == nil {
		_, _ = join.Serve(context.Background(), secured, host{v}, v.Authority(), v.Now())
	}
}

// welcome lets a machine join.
func (v *Vault) welcome(t *testing.T, kind trust.Kind, name string) *join.Welcome {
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

// understand checks that packets go both ways.
func understand(t *testing.T, a, b *Vault) {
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

func TestVaultComesBackFromDisk(t *testing.T) {
	dir := t.TempDir()
	if _, err := Open(dir, time.Now); !errors.Is(err, ErrNone) {
		t.Fatalf("an empty directory: got %v, want ErrNone", err)
	}
	first := begun(dir)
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
		t.Error("the node that began the cluster does not know it")
	}
	understand(t, first, again)
	for _, kind := range []trust.Kind{trust.Member, trust.Server} {
		dir := t.TempDir()
		kept := must(Keep(dir, first.welcome(t, kind, "host-2"), time.Now))
		read := must(Open(dir, time.Now))
		if read.ID() != kept.ID() || read.ID().Kind != kind || (read.Authority() != nil) != (kind == trust.Server) || read.First() {
			t.Errorf("%v: got %v with authority %v", kind, read.ID(), read.Authority())
		}
		understand(t, first, read)
	}
}

// TestFoundKeepsRecords lets a server sign its certificate anew whose name was revoked once, as after the end of the former one.
func TestFoundKeepsRecords(t *testing.T) {
	dir := t.TempDir()
	first := begun(dir)
	for _, name := range []string{"host-1", "host-9"} {
		must(first.revoke(name))
	}
	again := must(Found(dir, first.Authority(), "host-1", netip.Addr{}, time.Now))
	if err := first.Check(again.ID()); err != nil {
		t.Errorf("others refuse the new certificate: %v", err)
	}
	if again.Digest() != first.Digest() || must(Open(dir, time.Now)).Digest() != first.Digest() {
		t.Error("it has other records")
	}
	if other := begun(dir); other.Check(trust.ID{Cluster: other.ID().Cluster, Name: "host-9"}) != nil {
		t.Error("a new cluster has the records of the former one")
	}
}

func TestVaultWithoutDirectory(t *testing.T) {
	if _, err := Open("", time.Now); !errors.Is(err, ErrNone) {
		t.Errorf("got %v, want ErrNone", err)
	}
	first := begun("")
	understand(t, first, must(Keep("", first.welcome(t, trust.Member, "host-2"), time.Now)))
}

func TestModes(t *testing.T) {
	dir := t.TempDir()
	begun(dir)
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

// TestRecordsSpread merges a revocation at another node: it counts there, wakes those who wait, and brings new
// packet keys.
func TestRecordsSpread(t *testing.T) {
	first := begun("")
	dir := t.TempDir()
	second := must(Keep(dir, first.welcome(t, trust.Member, "host-2"), time.Now))
	if _, err := second.revoke("host-9"); !errors.Is(err, ErrNoAuthority) {
		t.Errorf("a plain member signs: got %v, want ErrNoAuthority", err)
	}
	changed := second.Changed()
	record := must(first.revoke("host-9"))
	sealed := must(first.Seal(nil, []byte("ping")))
	if _, err := second.Open(nil, sealed); !errors.Is(err, trust.ErrPacketKey) {
		t.Errorf("before the record came: got %v, want ErrPacketKey", err)
	}
	for _, want := range []int{1, 0} {
		if news, err := second.Merge(record); err != nil || len(news) != want {
			t.Errorf("got %d news, %v, want %d", len(news), err, want)
		}
	}
	<-changed
	select {
	case <-second.Changed():
		t.Error("woken without a change")
	default:
	}
	understand(t, first, second)
	understand(t, first, must(Open(dir, time.Now)))
}

// TestTimeAmongRecords asks for the time while it reads the records, and another goroutine waits to change them.
func TestTimeAmongRecords(t *testing.T) {
	v := begun("")
	changed, read := v.Changed(), make(chan struct{})
	go v.Trust(func(*trust.Store) {
		go func() {
			if _, err := v.revoke("host-9"); err != nil {
				t.Error(err)
			}
		}()
		for v.mu.TryRLock() { // until somebody waits to write
			v.mu.RUnlock()
			runtime.Gosched()
		}
		v.Now()
		close(read)
	})
	select {
	case <-read:
	case <-time.After(time.Minute):
		t.Fatal("they wait for each other")
	}
	<-changed
}

func TestNews(t *testing.T) {
	v := begun("")
	_, before, _ := v.News(0)
	r := must(v.revoke("host-9"))
	if news, came, whole := v.News(before); len(news) != 1 || news[0] != r || came != before+1 || !whole {
		t.Errorf("got %v, %d, %v, want the one record", news, came, whole)
	}
	if news, _, whole := v.News(before + 1); len(news) > 0 || !whole {
		t.Errorf("got %v, %v, want nothing", news, whole)
	}
	for range maxNews {
		must(v.revoke("host-9"))
	}
	if news, _, whole := v.News(before); len(news) != maxNews || whole {
		t.Errorf("got %d, whole %v, want the last %d", len(news), whole, maxNews)
	}
	if news, _, whole := v.News(before + 1); len(news) != maxNews || !whole {
		t.Errorf("got %d, whole %v, want all %d", len(news), whole, maxNews)
	}
}

// TestRecordsCountThoughTheDiskFails lets saving fail once.
func TestRecordsCountThoughTheDiskFails(t *testing.T) {
	dir := t.TempDir()
	v := begun(dir)
	in := filepath.Join(dir, "security", "records.new") // where the file is written first
	if err := os.Mkdir(in, 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := v.revoke("host-9"); err == nil {
		t.Error("a record that was not saved brings no error")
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
	first := begun("")
	dir := t.TempDir()
	second := must(Keep(dir, first.welcome(t, trust.Member, "host-2"), time.Now))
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
	if err := second.Renew(first.welcome(t, trust.Member, "host-3")); !errors.Is(err, trust.ErrIdentity) {
		t.Errorf("the certificate of another node: got %v, want ErrIdentity", err)
	}
}

// TestOpenDamaged opens directories that something has happened to.
func TestOpenDamaged(t *testing.T) {
	for _, c := range []struct {
		file, text string
		want       error
		warning    string
	}{
		{"node.pem", "x", trust.ErrIdentity, ""},
		{"authority.pem", "x", trust.ErrAuthority, ""},
		{"authority.pem", "", nil, "is missing"},
		{"records", "x", nil, "comes from other nodes"},
		{"records", "", nil, ""},
	} {
		dir := t.TempDir()
		begun(dir)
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
