package api_test

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/trust"
)

// A browser simulates the web UI, which stores the sign-in secret.
type browser struct {
	*secured
	secret string
}

func (s *secured) browser() *browser { return &browser{secured: s} }

func (b *browser) send(method, target, body string) (status int, answer string) {
	b.Helper()
	r := must(http.NewRequestWithContext(b.Context(), method, "http://"+b.addr+target, strings.NewReader(body)))
	if b.secret != "" {
		r.Header.Set("Meshkv-Page", b.secret)
	}
	resp, err := b.web.Do(r)
	if err != nil {
		b.Fatalf("%s %s: %v", method, target, err)
	}
	defer resp.Body.Close()
	if secret := resp.Header.Get("Meshkv-Page"); secret != "" {
		b.secret = secret
	}
	if len(resp.Cookies()) > 0 { // browsers send them to all ports of the host
		b.Errorf("%s %s: got the cookies %v", method, target, resp.Cookies())
	}
	return resp.StatusCode, string(must(io.ReadAll(resp.Body)))
}

// link requests a sign-in code for a client, and returns the request body that redeems
// it.
func (s *secured) link(token *trust.AccessToken) string {
	s.Helper()
	status, answer := s.http("POST", "/v1/sign-in", "", token)
	var link struct{ Code string }
	if err := json.Unmarshal([]byte(answer), &link); status != http.StatusOK || err != nil || link.Code == "" {
		s.Fatalf("POST /v1/sign-in: got %d %s", status, answer)
	}
	return string(must(json.Marshal(map[string]string{"code": link.Code})))
}

// A link signs in one browser, which has the requesting client's permissions for as
// long as that client does. The browser can only read, and change single keys.
func TestSignIn(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		token := s.client("web", "read k", "write k", "admin *")
		link := s.link(&token)
		b, other := s.browser(), s.browser()
		if status, answer := b.send("GET", "/v1/kv/k/key", ""); status != http.StatusUnauthorized {
			t.Fatalf("before: got %d %s", status, answer)
		}
		status, answer := b.send("PUT", "/v1/sign-in", link)
		if status != http.StatusOK || !strings.Contains(answer, `"client":"web"`) || !strings.Contains(answer, `"write":["k"]`) {
			t.Fatalf("sign in: got %d %s", status, answer)
		}
		if status, answer := other.send("PUT", "/v1/sign-in", link); status != http.StatusUnauthorized {
			t.Errorf("the same link again: got %d %s", status, answer)
		}
		for _, c := range []struct {
			method, target, body string
			want                 int
		}{
			{"GET", "/v1/kv/k/key", "", http.StatusOK},
			{"PUT", "/v1/kv/k/key", "new", http.StatusOK},
			{"DELETE", "/v1/kv/k/key", "", http.StatusOK},
			{"GET", "/v1/clients", "", http.StatusOK},
			{"POST", "/v1/join-tokens", "{}", http.StatusForbidden},
			{"POST", "/v1/clients/web", `{"token":true}`, http.StatusForbidden},
			{"POST", "/v1/sign-in", "", http.StatusForbidden},
			{"DELETE", "/v1/keyspaces/k", "", http.StatusForbidden},
		} {
			if status, answer := b.send(c.method, c.target, c.body); status != c.want {
				t.Errorf("%s %s: got %d %s, want %d", c.method, c.target, status, answer, c.want)
			}
		}

		s.remove("web")
		if status, _ := b.send("GET", "/v1/kv/k/key", ""); status != http.StatusUnauthorized {
			t.Errorf("when the client is gone: got %d, want 401", status)
		}
		token = s.client("web", "read k")
		b = s.browser()
		b.send("PUT", "/v1/sign-in", s.link(&token))
		if status, _ := b.send("GET", "/v1/keys/k", ""); status != http.StatusOK {
			t.Errorf("another link: got %d, want 200", status)
		}
		b.send("DELETE", "/v1/sign-in", "")
		if status, _ := b.send("GET", "/v1/keys/k", ""); status != http.StatusUnauthorized {
			t.Errorf("after signing out: got %d, want 401", status)
		}
	})
}

// Unauthenticated users can load the web UI, which contains no data, and are told that
// they have no permissions.
func TestUIWithoutCredentials(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		if status, answer := s.http("GET", "/ui/", "", nil); status != http.StatusOK || !strings.Contains(answer, "<title>meshkv") {
			t.Errorf("the page: got %d %s", status, answer)
		}
		if status, answer := s.http("GET", "/v1/sign-in", "", nil); status != http.StatusOK || !strings.Contains(answer, `"read":[]`) {
			t.Errorf("GET /v1/sign-in: got %d %s", status, answer)
		}
		for _, body := range []string{"", "{}", `{"code":"AAAA"}`, strings.Repeat("x", 10_000)} {
			if status, answer := s.http("PUT", "/v1/sign-in", body, nil); status < 400 || status >= 500 {
				t.Errorf("PUT /v1/sign-in with %.20q: got %d %s", body, status, answer)
			}
		}
	})
}
