package commands

import (
	"cmp"
	"io"
	"net/http"
	"strings"
	"testing"
)

// The URL that "meshkv ui" prints serves the web UI and, on a secured cluster, signs a
// browser in.
func TestUI(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		open, secured := bed.newAgent("host-1").start(), bed.startSecured("host-2")
		if got, want := bed.must("ui", "--addr", "http://"+open.http), "http://"+open.http+"/ui/\n"; got != want {
			t.Errorf("open: got %q, want %q", got, want)
		}
		bed.must("put", "k/key", "value", "--addr", secured.socket())
		link := strings.TrimSpace(bed.must("ui", "-o", "raw", "--addr", secured.socket()))
		page, code, _ := strings.Cut(link, "#code=")
		if page != "http://"+secured.http+"/ui/" || code == "" {
			t.Fatalf("secured: got %q", link)
		}
		secret := "" // the session secret, which the web UI would store
		for _, r := range []struct{ method, target, body, want string }{
			{"GET", "/ui/", "", "<title>meshkv"},
			{"GET", "/v1/kv/k/key", "", "denied"},
			{"PUT", "/v1/sign-in", `{"code":"` + code + `"}`, `"signed_in":true`},
			{"GET", "/v1/kv/k/key", "", "value"},
		} {
			request, err := http.NewRequestWithContext(t.Context(), r.method, "http://"+secured.http+r.target, strings.NewReader(r.body))
			if err != nil {
				t.Fatal(err)
			}
			request.Header.Set("Meshkv-Page", secret)
			resp, err := bed.httpClient(secured.http).Do(request)
			if err != nil {
				t.Fatal(err)
			}
			secret = cmp.Or(resp.Header.Get("Meshkv-Page"), secret)
			answer, err := io.ReadAll(resp.Body)
			resp.Body.Close()
			if err != nil || !strings.Contains(string(answer), r.want) {
				t.Errorf("%s %s: got %s, %v, want %s in it", r.method, r.target, answer, err, r.want)
			}
		}
		if r := bed.meshkv("ui", "--addr", "http://"+secured.http); r.code != codeDenied {
			t.Errorf("without permissions: got %+v, want code %d", r, codeDenied)
		}
	})
}
