package engine

import (
	"context"
	"io"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/containernet"
)

// A stuckEngine has the containers stuck, whose inspection hangs, and web.
type stuckEngine struct{}

func (stuckEngine) RoundTrip(r *http.Request) (*http.Response, error) {
	const settings = `"NetworkSettings":{"Networks":{"shop":{},"meshkv":{}}}`
	body := `[{"Id":"stuck","Names":["/stuck"],` + settings + `},{"Id":"web","Names":["/web"],"Labels":{"com.docker.compose.project":"app"},` + settings + `}]`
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
		names, err := e.Names(ctx, []containernet.Segment{{Name: "shop"}, {Name: containernet.NetworkName}})
		want := containernet.NetworkNames{"shop": {"": {"stuck"}, "app": {"web", "www"}}, "": {"": nil, "app": {"www"}}}
		if err != nil || !reflect.DeepEqual(names, want) {
			t.Errorf("got %v (%v), want %v", names, err, want)
		}
	})
}
