package kubernetes

import (
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/trust"
)

// A fakeAPI maps paths such as "secrets/kv" to objects in JSON. A patch replaces the object.
type fakeAPI map[string]string

func (f fakeAPI) RoundTrip(r *http.Request) (*http.Response, error) {
	_, path, _ := strings.Cut(r.URL.Path, "/namespaces/ns/")
	w := httptest.NewRecorder()
	if r.Method == http.MethodGet {
		if f[path] == "" {
			w.WriteHeader(http.StatusNotFound)
		}
		w.WriteString(f[path])
		return w.Result(), nil
	}
	body, _ := io.ReadAll(r.Body)
	var object struct{ Metadata struct{ Name string } }
	if err := json.Unmarshal(body, &object); err != nil {
		return nil, err
	}
	if r.Method == http.MethodPost {
		path += "/" + object.Metadata.Name
	}
	f[path] = string(body)
	return w.Result(), nil
}

func (f fakeAPI) setup() Setup {
	return Setup{API: &API{url: "https://kubernetes", namespace: "ns", client: &http.Client{Transport: f}}, Release: "kv", Out: io.Discard}
}

func TestCreateSecrets(t *testing.T) {
	f := fakeAPI{}
	s := f.setup()
	createAndCheck := func() {
		t.Helper()
		if err := s.CreateSecrets(t.Context(), time.Now()); err != nil {
			t.Fatal(err)
		}
		authority, _, _ := s.readSecret(t.Context(), "kv")
		join, _, _ := s.readSecret(t.Context(), "kv-join")
		ca, err := trust.ParseAuthority(authority[authorityKey])
		if err == nil {
			_, err = ca.CheckJoinToken(string(join[tokenKey]), 0, time.Now().AddDate(10, 0, 0))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	createAndCheck()
	first := maps.Clone(f)
	if createAndCheck(); !maps.Equal(f, first) {
		t.Error("the second run has changed the Secrets")
	}
	delete(f, "secrets/kv-join")
	if createAndCheck(); f["secrets/kv"] != first["secrets/kv"] {
		t.Error("the CA was replaced along with the missing join token")
	}
	delete(f, "secrets/kv")
	if err := s.CreateSecrets(t.Context(), time.Now()); err == nil || len(f) != 1 {
		t.Errorf("with only a join token: got %v and %d Secrets, want an error and no new CA", err, len(f))
	}
}

func TestLostCAIsNotReplaced(t *testing.T) {
	const (
		servers = `{"metadata": {"creationTimestamp": "2030-01-02T00:00:00Z"}`
		earlier = `{"metadata": {"creationTimestamp": "2030-01-01T00:00:00Z"`
		bound   = `, "status": {"phase": "Bound"}}`
	)
	for _, tt := range []struct {
		name, claim, servers string
		creates              bool
	}{
		{"new claim", servers + bound, servers + "}", true},
		{"old claim", earlier + "}" + bound, servers + "}", false},
		{"old claim, before the servers are applied", earlier + "}" + bound, "", false},
		{"old claim without a volume", earlier + "}}", servers + "}", true},
		{"old claim that is being deleted", earlier + `, "deletionTimestamp": "2030-01-01T12:00:00Z"}` + bound, servers + "}", true},
		{"running servers", servers + bound, servers + `, "status": {"readyReplicas": 3}}`, false},
	} {
		f := fakeAPI{"persistentvolumeclaims/data-kv-0": tt.claim, "statefulsets/kv": tt.servers}
		err := f.setup().CreateSecrets(t.Context(), time.Now())
		if created := f["secrets/kv"] != ""; created != tt.creates || (err == nil) != tt.creates {
			t.Errorf("%s: got the error %v and a new CA: %t, want a new CA: %t", tt.name, err, created, tt.creates)
		}
	}
}

func TestChooseDataDir(t *testing.T) {
	const (
		config  = `{"metadata": {"uid": "42", "creationTimestamp": "2030-01-02T00:00:00Z"}}`
		earlier = `{"metadata": {"creationTimestamp": "2030-01-01T00:00:00Z", `
		current = `, "annotations": {"meshkv/data-dir-from": "kv-agent"}}}`
	)
	for _, tt := range []struct{ name, config, agents, want string }{
		{"no agents", config, "", "/data/ns-42"},
		{"new, and upgraded at once", config, `{"metadata": {"creationTimestamp": "2030-01-02T00:00:00Z", "generation": 2` + current, "/data/ns-42"},
		{"new, with the agents applied first", config, earlier + `"generation": 1` + current, "/data/ns-42"},
		{"upgrade from 0.4", config, earlier + `"generation": 2` + current, "/data"},
		{"upgrade from 0.4, with the servers applied first", config, earlier + `"generation": 1}}`, "/data"},
		{"chosen already", `{"data": {"dataDir":"/data/other"}}`, "", "/data/other"},
	} {
		f := fakeAPI{"configmaps/kv-agent": tt.config, "daemonsets/kv-agent": tt.agents}
		err := f.setup().ChooseDataDir(t.Context())
		if got := f["configmaps/kv-agent"]; err != nil || !strings.Contains(got, `"dataDir":"`+tt.want+`"`) {
			t.Errorf("%s: got %s, %v, want the directory %s", tt.name, got, err, tt.want)
		}
	}
}
