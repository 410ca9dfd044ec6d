//go:build !meshkv_lean && !meshkv_nohttp

package api

import (
	"net/http"
	"strings"

	"github.com/meshkv/meshkv/ui"
)

// serveUI serves the files of the web UI under /ui/. It reports false if there is no
// such file.
func serveUI(w http.ResponseWriter, r *http.Request) bool {
	if r.URL.Path == "/" && accepts(r, "text/html") || r.URL.Path == strings.TrimSuffix(ui.Path, "/") {
		http.Redirect(w, r, ui.Path, http.StatusFound)
		return true
	}
	return ui.Serve(w, r)
}
