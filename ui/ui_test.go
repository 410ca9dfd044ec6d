package ui

import (
	"bytes"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
)

func get(path, encoding string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodGet, path, nil)
	r.Header.Set("Accept-Encoding", encoding)
	w := httptest.NewRecorder()
	if !Serve(w, r) {
		w.Code = http.StatusNotFound
	}
	return w
}

// Every file that the UI references is served, with and without compression, under a
// restrictive Content-Security-Policy.
func TestFiles(t *testing.T) {
	index := get(Path, "gzip").Body.String()
	names := regexp.MustCompile(`(?:href="|src="|": "\./)([^"]+)"`).FindAllStringSubmatch(index, -1)
	for _, script := range []string{"app.js", "keys.js"} {
		names = append(names, regexp.MustCompile(`from '\./([^']+)'`).FindAllStringSubmatch(get(Path+script, "").Body.String(), -1)...)
	}
	if len(names) < 20 {
		t.Fatalf("got %d files, want at least 20", len(names))
	}
	for _, m := range names {
		packed, plain := get(Path+m[1], "gzip, br"), get(Path+m[1], "")
		if packed.Code != http.StatusOK || plain.Body.Len() == 0 || packed.Header().Get("Content-Type") == "" {
			t.Errorf("%s: got %d, %d bytes, type %q", m[1], packed.Code, plain.Body.Len(), packed.Header().Get("Content-Type"))
		}
		if strings.HasPrefix(m[1], "lib/") != (packed.Header().Get("Content-Encoding") == "gzip") || plain.Header().Get("Content-Encoding") != "" {
			t.Errorf("%s: got the encodings %q and %q", m[1], packed.Header().Get("Content-Encoding"), plain.Header().Get("Content-Encoding"))
		}
		if policy := packed.Header().Get("Content-Security-Policy"); !strings.Contains(policy, "default-src 'none'") || strings.Contains(policy, "unsafe") {
			t.Errorf("%s: got the policy %q", m[1], policy)
		}
	}
	for _, path := range []string{Path + "ui.go", Path + "lib", Path + "lib/", Path + "../go.mod", "/ui", Path + "package.json"} {
		if w := get(path, ""); w.Code != http.StatusNotFound {
			t.Errorf("%s: got %d, want 404", path, w.Code)
		}
	}
}

// A request with a matching ETag gets 304 Not Modified.
func TestNotModified(t *testing.T) {
	r := httptest.NewRequest(http.MethodGet, Path+"app.js", nil)
	r.Header.Set("If-None-Match", get(Path+"app.js", "").Header().Get("ETag"))
	w := httptest.NewRecorder()
	if !Serve(w, r) || w.Code != http.StatusNotModified || w.Body.Len() > 0 {
		t.Errorf("got %d with %d bytes, want 304 without any", w.Code, w.Body.Len())
	}
}

// The assets stay within their size budget, and use no API that turns text into markup
// or code.
func TestSizeAndUnsafeAPIs(t *testing.T) {
	const maxBytes = 210_000
	total := 0
	if err := fs.WalkDir(embedded, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		body, err := embedded.ReadFile(name)
		total += len(body)
		for _, word := range []string{"innerHTML", "outerHTML", "insertAdjacent", "dangerously", "document.write", "eval("} {
			if bytes.Contains(body, []byte(word)) {
				t.Errorf("%s contains %s, which could allow script injection", name, word)
			}
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	if total > maxBytes {
		t.Errorf("the assets total %d bytes, want at most %d", total, maxBytes)
	}
}
