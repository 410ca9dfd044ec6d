package traces

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/pem"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	collectorpb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	commonpb "go.opentelemetry.io/proto/otlp/common/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/meshkv/meshkv/node/api"
)

const parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"

// A collector answers its first requests with the given statuses, and records the spans of later ones.
type collector struct {
	*httptest.Server
	mu       sync.Mutex
	statuses []int
	request  *http.Request
	resource map[string]string
	spans    []*tracepb.Span
}

func newCollector(t *testing.T, statuses ...int) *collector {
	c := &collector{statuses: statuses}
	c.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c.mu.Lock()
		defer c.mu.Unlock()
		if len(c.statuses) > 0 {
			w.WriteHeader(c.statuses[0])
			c.statuses = c.statuses[1:]
			return
		}
		var export collectorpb.ExportTraceServiceRequest
		body, _ := io.ReadAll(r.Body)
		if err := proto.Unmarshal(body, &export); err != nil {
			t.Error(err)
		}
		for _, rs := range export.ResourceSpans {
			c.request, c.resource, c.spans = r, attributes(rs.Resource.Attributes), append(c.spans, rs.ScopeSpans[0].Spans...)
		}
	}))
	t.Cleanup(c.Close)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", c.URL+"/")
	return c
}

func attributes(list []*commonpb.KeyValue) map[string]string {
	m := make(map[string]string)
	for _, a := range list {
		m[a.Key] = a.Value.GetStringValue()
	}
	return m
}

// export runs an exporter until it has flushed the requests, and returns its log.
func export(t *testing.T, requests ...api.Request) string {
	t.Helper()
	var log bytes.Buffer
	e, err := New(os.Getenv, "v1", slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range requests {
		e.Served(r)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	e.Run(ctx, "host-1")
	return log.String()
}

func TestSpans(t *testing.T) {
	c := newCollector(t)
	t.Setenv("OTEL_EXPORTER_OTLP_TRACES_HEADERS", "x-key=a%20b")
	t.Setenv("OTEL_RESOURCE_ATTRIBUTES", "deployment.environment=test")
	log := export(t,
		api.Request{Transport: "http", Operation: "get", Keyspace: "demo", Parent: parent, Start: time.Unix(100, 5), Took: time.Second, Code: "not_found"},
		api.Request{Transport: "redis", Operation: "set", Code: "CLUSTERDOWN", Failed: true},
		api.Request{Parent: parent[:53] + "00"}, // not sampled
	)
	if len(c.spans) != 2 || log != "" {
		t.Fatalf("got the spans %v and the log %q", c.spans, log)
	}
	if c.request.URL.Path != "/v1/traces" || c.request.Header.Get("X-Key") != "a b" {
		t.Errorf("request: got %v, %v", c.request.URL, c.request.Header)
	}
	if r := c.resource; r["service.name"] != "meshkv" || r["service.instance.id"] != "host-1" || r["deployment.environment"] != "test" {
		t.Errorf("resource: got %v", r)
	}
	s := c.spans[0]
	if hex.EncodeToString(s.TraceId) != parent[3:35] || hex.EncodeToString(s.ParentSpanId) != parent[36:52] || s.Name != "meshkv get" ||
		s.StartTimeUnixNano != 100e9+5 || s.EndTimeUnixNano != 101e9+5 || s.Status.GetCode() != tracepb.Status_STATUS_CODE_UNSET {
		t.Errorf("a missing key: got %v", s)
	}
	if s := c.spans[1]; s.Status.GetCode() != tracepb.Status_STATUS_CODE_ERROR || attributes(s.Attributes)["error.type"] != "CLUSTERDOWN" {
		t.Errorf("a failure: got %v", s)
	}
}

func TestSampler(t *testing.T) {
	c := newCollector(t)
	t.Setenv("OTEL_TRACES_SAMPLER", "parentbased_traceidratio")
	t.Setenv("OTEL_TRACES_SAMPLER_ARG", "0")
	if export(t, api.Request{}, api.Request{Parent: parent}); len(c.spans) != 1 {
		t.Errorf("got %v, want only the span with a sampled parent", c.spans)
	}
	t.Setenv("OTEL_TRACES_SAMPLER", "jaeger_remote")
	if log := export(t); !strings.Contains(log, "unsupported sampler") { // newer SDKs omit the name
		t.Errorf("an unsupported sampler: got the log %q", log)
	}
}

func TestRetryAfterUnavailable(t *testing.T) {
	c := newCollector(t, http.StatusServiceUnavailable, http.StatusTooManyRequests)
	usual := retry
	t.Cleanup(func() { retry = usual })
	retry = otlptracehttp.RetryConfig{Enabled: usual.Enabled, InitialInterval: time.Microsecond, MaxInterval: time.Microsecond, MaxElapsedTime: usual.MaxElapsedTime}
	if log := export(t, api.Request{}); len(c.spans) != 1 {
		t.Errorf("got %d spans and the log %q", len(c.spans), log)
	}
}

func TestFullQueue(t *testing.T) {
	newCollector(t)
	t.Setenv("OTEL_TRACES_SAMPLER", "parentbased_always_off")
	requests := make([]api.Request, maxQueued+3)
	requests[0].Parent = parent
	if log := export(t, requests...); !strings.Contains(log, "spans=3") {
		t.Errorf("got the log %q, want 3 dropped spans", log)
	}
}

func TestUnusedVariablesAreReported(t *testing.T) {
	endpoint, _ := endpointOf(func(name string) string { return map[string]string{"OTEL_EXPORTER_OTLP_ENDPOINT": "http://a"}[name] })
	for pair, want := range map[string]string{
		"OTEL_EXPORTER_OTLP_TRACES_COMPRESSION=gzip": "",
		"OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT=3":          "",
		"OTEL_METRICS_EXPORTER=none":                 "",
		"OTEL_METRICS_EXPORTER=otlp":                 "this value",
		"OTEL_EXPORTER_OTLP_PROTOCOL=thrift":         "this value",
		"OTEL_EXPORTER_OTLP_PROTOCOL=grpc":           "HTTP port",
		"OTEL_BSP_SCHEDULE_DELAY=5s":                 "this value",
		"OTEL_PROPAGATORS=b3":                        "this value",
		"OTEL_EXPORTER_OTLP_METRICS_HEADERS=secret":  "this variable",
	} {
		got := strings.Join(checkEnvironment([]string{"HOME=/", pair}, endpoint), "\n")
		if !strings.Contains(got, want) || want == "" && got != "" || strings.Contains(got, "secret") {
			t.Errorf("%s: got %q, want %q", pair, got, want)
		}
	}
	if got := checkEnvironment([]string{"OTEL_SERVICE_NAME=x"}, nil); len(got) != 1 {
		t.Errorf("without an endpoint: got %q", got)
	}
}

func TestDisabledOrInvalid(t *testing.T) {
	const endpoint = "OTEL_EXPORTER_OTLP_ENDPOINT"
	for _, c := range []struct {
		env     map[string]string
		invalid bool
	}{
		{env: nil},
		{env: map[string]string{endpoint: "http://a", "OTEL_SDK_DISABLED": "TRUE"}},
		{env: map[string]string{endpoint: "https://a", "OTEL_EXPORTER_OTLP_CERTIFICATE": "missing.pem"}, invalid: true},
		{env: map[string]string{endpoint: "localhost:4318"}, invalid: true},
		{env: map[string]string{endpoint: "http://me:secret@ho st"}, invalid: true},
	} {
		e, err := New(func(name string) string { return c.env[name] }, "", slog.New(slog.DiscardHandler))
		if e != nil || (err != nil) != c.invalid || err != nil && strings.Contains(err.Error(), "secret") {
			t.Errorf("%v: got %v, %v", c.env, e, err)
		}
	}
}

func TestSecretsAreSentButNotLogged(t *testing.T) {
	c := newCollector(t, http.StatusForbidden)
	host := strings.TrimPrefix(c.URL, "http://")
	t.Setenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://me:secret@"+host+"/secret?key=secret")
	t.Setenv("OTEL_EXPORTER_OTLP_HEADERS", "x-key=1,secret")
	if log := export(t, api.Request{}); strings.Contains(log, "secret") || !strings.Contains(log, "host="+host) || !strings.Contains(log, "parse headers") {
		t.Errorf("got the log %s", log)
	}
	export(t, api.Request{})
	if user, password, _ := c.request.BasicAuth(); user != "me" || password != "secret" || c.request.Header.Get("X-Key") != "1" {
		t.Errorf("got the headers %v", c.request.Header)
	}
}

// A collector that reads only JSON gets JSON unless a protocol is set, at the whole URL.
func TestCollectorThatReadsOnlyJSON(t *testing.T) {
	const path = "/a%2Fb?tenant=blue"
	for protocol, want := range map[string]string{"": "x-protobuf json json", "grpc": "x-protobuf json json", "http/json": "json json", "http/protobuf": "x-protobuf x-protobuf"} {
		encodings := make(chan string, 8)
		server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			encoding := strings.TrimPrefix(r.Header.Get("Content-Type"), "application/")
			if encodings <- encoding; encoding != "json" {
				w.WriteHeader(http.StatusUnsupportedMediaType)
			}
			if r.RequestURI != path {
				t.Errorf("got a request for %s, want %s", r.RequestURI, path)
			}
		}))
		ca := filepath.Join(t.TempDir(), "ca.pem")
		if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
			t.Fatal(err)
		}
		t.Setenv("OTEL_EXPORTER_OTLP_CERTIFICATE", ca)
		t.Setenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", server.URL+path)
		t.Setenv("OTEL_EXPORTER_OTLP_PROTOCOL", protocol)
		t.Setenv("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "1")
		log := export(t, api.Request{}, api.Request{})
		server.Close()
		var got []string
		for range len(encodings) {
			got = append(got, <-encodings)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("protocol %q: got requests in %q, want %q; log: %s", protocol, got, want, log)
		}
	}
}
