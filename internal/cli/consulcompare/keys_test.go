package consulcompare

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/consulbridge/consulclient"
)

// A store serves Consul's routes for keys.
type store struct {
	mu      sync.Mutex
	pairs   map[string]consulclient.Pair
	denied  bool   // as in Consul, a listing is then empty
	refusal error  // the user's answer
	hidden  string // a key that a rule denies
	onPut   func() // may be nil
}

func (s *store) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := strings.TrimPrefix(r.URL.Path, "/v1/kv/")
	switch listing := r.URL.Query().Has("recurse"); {
	case r.URL.Path == "/v1/agent/self":
		io.WriteString(w, `{"Config": {"Revision": "meshkv"}}`)
	case r.URL.Path == "/v1/txn":
		var ops []struct{ KV consulclient.Pair }
		json.NewDecoder(r.Body).Decode(&ops)
		s.pairs[ops[0].KV.Key] = ops[0].KV
	case strings.Contains(key, "//"):
		w.WriteHeader(http.StatusMovedPermanently)
	case s.denied && !listing, key == s.hidden:
		w.WriteHeader(http.StatusForbidden)
	case r.Method == http.MethodDelete:
		delete(s.pairs, key)
	case r.Method == http.MethodPut:
		value, _ := io.ReadAll(r.Body)
		flags, _ := strconv.ParseUint(r.URL.Query().Get("flags"), 10, 64)
		s.pairs[key] = consulclient.Pair{Key: key, Value: value, Flags: flags}
		if s.onPut != nil {
			s.onPut()
		}
	case listing && !s.denied && len(s.pairs) > 0:
		json.NewEncoder(w).Encode(slices.Collect(maps.Values(s.pairs)))
	default:
		w.WriteHeader(http.StatusNotFound)
	}
}

func serve(t *testing.T, pairs ...consulclient.Pair) (*store, *consulclient.Client) {
	s := &store{hidden: "none", pairs: make(map[string]consulclient.Pair)}
	for _, p := range pairs {
		s.pairs[p.Key] = p
	}
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	c, err := consulclient.New(consulclient.Options{Addr: server.URL, Getenv: func(string) string { return "" }, Dial: new(net.Dialer).DialContext})
	if err != nil {
		t.Fatal(err)
	}
	return s, c
}

var (
	same    = consulclient.Pair{Key: "app/same", Value: []byte("1")}
	flagged = consulclient.Pair{Key: "app/flags", Value: []byte("1"), Flags: 1 << 63}
	unusual = consulclient.Pair{Key: "app/a b?c#d%2F/é/", Value: []byte{0, 255}}
	doubled = consulclient.Pair{Key: "app//b", Value: []byte("1"), Flags: 2}
	extra   = consulclient.Pair{Key: "app/extra", Value: []byte("1")}
	held    = consulclient.Pair{Key: "app/lock", Session: "s"}
)

func TestCopy(t *testing.T) {
	source, from := serve(t, same, flagged, unusual, doubled)
	destination, to := serve(t, same, consulclient.Pair{Key: flagged.Key, Value: flagged.Value}, extra)
	for _, step := range []struct {
		o    CopyOptions
		want CopyResult
	}{
		{CopyOptions{Prune: true, DryRun: true}, CopyResult{Written: 3, Deleted: 1, Unchanged: 1, DryRun: true}},
		{CopyOptions{}, CopyResult{Written: 3, Unchanged: 1, Extra: 1}},
		{CopyOptions{Prune: true}, CopyResult{Deleted: 1, Unchanged: 4}},
	} {
		step.o.Changed, step.o.Confirm = func(string, string) {}, func(int) error { return nil }
		if got, err := Copy(t.Context(), from, to, step.o); err != nil || got != step.want {
			t.Fatalf("got %+v, %v; want %+v", got, err, step.want)
		}
	}
	if got, want := fmt.Sprint(destination.pairs), fmt.Sprint(source.pairs); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestCopyRefuses(t *testing.T) {
	for name, c := range map[string]struct {
		change func(source, destination *store)
		want   error
	}{
		"held at the source":      {func(s, _ *store) { s.pairs[held.Key] = held }, client.ErrConflict},
		"held at the destination": {func(_, d *store) { d.pairs[held.Key] = held }, client.ErrConflict},
		"not confirmed":           {func(_, d *store) { d.refusal = io.EOF }, io.EOF},
		"deleted since a copy":    {func(s, d *store) { s.pairs[extra.Key], d.refusal = extra, io.EOF }, io.EOF},
		"empty source":            {func(s, _ *store) { clear(s.pairs) }, client.ErrNotFound},
		"hidden source":           {func(s, _ *store) { s.denied = true }, consulclient.ErrDenied},
		"hidden key":              {func(s, _ *store) { s.hidden = extra.Key }, consulclient.ErrDenied},
		"running writer":          {func(_, d *store) { d.onPut = func() { d.pairs[flagged.Key] = flagged } }, client.ErrConflict},
	} {
		source, from := serve(t, same)
		destination, to := serve(t, extra)
		c.change(source, destination)
		r, err := Copy(t.Context(), from, to, CopyOptions{Prune: true, Changed: func(string, string) {}, Confirm: func(int) error { return destination.refusal }})
		if !errors.Is(err, c.want) || r.Deleted > 0 && destination.onPut == nil {
			t.Errorf("%s: got %+v, %v; want %v", name, r, err, c.want)
		}
	}
}

func TestAddKeys(t *testing.T) {
	_, consul := serve(t, same, flagged, held)
	_, meshkv := serve(t, same, extra, held)
	var r Report
	err := r.AddKeys(t.Context(), consul, meshkv, "app/")
	const want = `{0 2 [{key app/flags  only in Consul} {key app/extra  only in meshkv} {key app/lock  the lock has a holder in each system}] [the lock "app/lock" is held in Consul]}`
	if got := fmt.Sprint(r); err != nil || got != want {
		t.Errorf("got %s, %v", got, err)
	}
}
