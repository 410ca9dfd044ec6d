package api

import (
	"net/http/httptest"
	"reflect"
	"runtime"
	"strings"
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

// ShareServices returns o with the service catalog and the holds that s serves.
func ShareServices(s *Server, o Options) Options {
	o.Services, o.Holds = s.opts.Services, s.opts.Holds
	return o
}
