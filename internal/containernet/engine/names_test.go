package engine

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A stuckEngine has the containers stuck, whose inspection hangs, and web.
type stuckEngine struct{}

func (stuckEngine) RoundTrip(r *http.Request) (*http.Response, error) {
	const settings = `"NetworkSettings":{"Networks":{"shop":{}}}`
	body := `[{"Id":"stuck","Names":["/stuck"],` + settings + `},{"Id":"web","Names":["/web"],` + settings + `}]`
	switch r.URL.Path {
	case "/containers/stuck/json":
		<-r.Context().Done()
		return nil, r.Context().Err()
	case "/containers/web/json":
		body = `{"Config":{"Hostname":"www"},` + settings + `}`
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(body))}, nil
}

func TestNamesSurviveAHangingInspection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		e := &engine{http: &http.Client{Transport: stuckEngine{}}}
		names, err := e.Names(ctx, []string{"shop"})
		if want := []string{"stuck", "web", "www"}; err != nil || !slices.Equal(names["shop"], want) {
			t.Errorf("got %v (%v), want %v", names, err, want)
		}
	})
}
