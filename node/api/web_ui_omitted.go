//go:build meshkv_lean || meshkv_nohttp

package api

import "net/http"

func serveUI(http.ResponseWriter, *http.Request) bool { return false }
