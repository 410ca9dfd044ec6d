package api

import (
	"context"
	"net/http/httptest"
	"reflect"
	"runtime"
	"strings"

	"github.com/meshkv/meshkv/client"
)

// HandlerOf returns the name of the method that serves a request, or "" if no route
// matches.
func HandlerOf(method, target string) string {
	c, err := routeOf(method, httptest.NewRequest(method, target, nil).URL.EscapedPath())
	if err != nil {
		return ""
	}
	name := runtime.FuncForPC(reflect.ValueOf(c.serve).Pointer()).Name()
	return strings.TrimPrefix(name[strings.LastIndexByte(name, ')')+1:], ".")
}

// RouteOf returns the route that a request matches. Routes returns all routes.
func RouteOf(method, target string) string {
	c, _ := routeOf(method, httptest.NewRequest(method, target, nil).URL.EscapedPath())
	return c.method + " " + c.path
}

func Routes() (all []string) {
	for _, rt := range routes {
		all = append(all, rt.method+" "+rt.path)
	}
	return all
}

// ShareServices makes the server to offer the service catalog and the holds of from, which a
// Backend cannot provide.
func ShareServices(from, to *Server) {
	to.opts.Services, to.opts.Holds = from.opts.Services, from.opts.Holds
	to.node = splitCaller{to.node, from.node}
}

// A splitCaller sends the operations of the service catalog to a separate Caller.
type splitCaller struct {
	client.Caller
	services client.Caller
}

func (s splitCaller) Call(ctx context.Context, c *client.Call) (client.Reply, error) {
	if c.Service != nil {
		return s.services.Call(ctx, c)
	}
	return s.Caller.Call(ctx, c)
}
