// Package traces exports a span for each request that a node serves, using the OpenTelemetry SDK and OTLP over HTTP. It is
// configured by the standard OTEL_* environment variables, and is disabled unless they specify an endpoint.
package traces

import (
	"context"
	"errors"
	"log/slog"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-logr/logr/funcr"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/node/api"
)

const (
	// maxQueued bounds the requests that wait to become spans. Further ones are dropped.
	maxQueued = 8192
	// flushTimeout bounds the final export, so that an unavailable collector cannot delay a shutdown.
	flushTimeout = 2 * time.Second
	// warnInterval is the minimum time between two warnings about lost spans.
	warnInterval = time.Minute
)

// retry is the backoff for HTTP statuses that OTLP defines as retryable. Retries also
// stop after OTEL_BSP_EXPORT_TIMEOUT, which defaults to 30 s.
var retry = otlptracehttp.RetryConfig{Enabled: true, InitialInterval: time.Second, MaxInterval: 10 * time.Second, MaxElapsedTime: time.Minute}

// An Exporter exports spans while Run is running. Requests pass through a queue, so that sampling and span creation add no latency.
type Exporter struct {
	client   sdk.SpanExporter
	endpoint *url.URL // may contain secrets: log only its host
	version  string
	log      *slog.Logger
	queue    chan api.Request
	dropped  atomic.Int64 // spans lost since the last warning
}

// New returns an Exporter, or nil if tracing is not configured. It logs a warning for each OTEL_* variable that has no effect.
//
// The SDK reads the environment of the process itself, so getenv must agree with it. New replaces the SDK's global logger and error
// handler.
func New(getenv func(string) string, version string, log *slog.Logger) (*Exporter, error) {
	if strings.EqualFold(getenv("OTEL_SDK_DISABLED"), "true") || getenv("OTEL_TRACES_EXPORTER") == "none" {
		return nil, nil
	}
	endpoint, err := endpointOf(getenv)
	if err != nil {
		return nil, err
	}
	for _, warning := range checkEnvironment(os.Environ(), endpoint) {
		log.Warn(warning)
	}
	if endpoint == nil {
		return nil, nil
	}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) { log.Warn("OpenTelemetry error", "err", err) }))
	otel.SetLogger(funcr.New(
		func(_, text string) { log.Warn("ignoring an invalid OTEL_* variable", "detail", text) },
		funcr.Options{RenderArgsHook: func([]any) []any { return nil }}, // omit the log arguments, because they include secret header values
	))
	client, err := newClient(getenv, endpoint, log)
	if err != nil {
		return nil, err
	}
	return &Exporter{client: client, endpoint: endpoint, version: version, log: log, queue: make(chan api.Request, maxQueued)}, nil
}

// newClient returns the OTLP client for the configured protocol.
func newClient(getenv func(string) string, endpoint *url.URL, log *slog.Logger) (sdk.SpanExporter, error) {
	hc, transport, err := newHTTPClient(getenv, endpoint)
	if err != nil {
		return nil, err
	}
	options := []otlptracehttp.Option{otlptracehttp.WithEndpointURL(endpoint.String()), otlptracehttp.WithRetry(retry), otlptracehttp.WithHTTPClient(hc)}
	if endpoint.User != nil {
		options = append(options, otlptracehttp.WithHeaders(headersWithBasicAuth(getenv, endpoint.User)))
	}
	const protocol = "OTEL_EXPORTER_OTLP_PROTOCOL"
	if supported[protocol](lookup(getenv, protocol)) {
		return otlptracehttp.New(context.Background(), options...)
	}
	n := &negotiator{transport: transport, log: log}
	if n.protobuf, err = otlptracehttp.New(context.Background(), append(options, otlptracehttp.WithEncoding(otlptracehttp.EncodingProtobuf))...); err != nil {
		return nil, err
	}
	n.json, err = otlptracehttp.New(context.Background(), append(options, otlptracehttp.WithEncoding(otlptracehttp.EncodingJSON))...)
	return n, err
}

// Served queues a request. It never blocks: if the queue is full, the request is dropped and counted.
func (e *Exporter) Served(r api.Request) {
	select {
	case e.queue <- r:
	default:
		e.dropped.Add(1)
	}
}

// Run exports the spans of a node until ctx is done, and then flushes the queue.
func (e *Exporter) Run(ctx context.Context, node string) {
	exporting, abort := context.WithCancel(context.WithoutCancel(ctx))
	defer abort()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(flushTimeout, abort) })()
	res, err := resource.New(exporting, resource.WithTelemetrySDK(), resource.WithAttributes(
		attribute.String("service.name", "meshkv"), attribute.String("service.version", e.version), attribute.String("service.instance.id", node),
	), resource.WithFromEnv())
	if err != nil { // not fatal: res still has the attributes that were valid
		e.log.Warn("ignoring part of OTEL_RESOURCE_ATTRIBUTES", "err", err)
	}
	// The batcher blocks instead of dropping spans, so that spans are dropped only in
	// Served, where they are counted.
	out := &sender{SpanExporter: e.client, exporter: e, exporting: exporting}
	provider := sdk.NewTracerProvider(sdk.WithResource(res), sdk.WithBatcher(out, sdk.WithBlocking()))
	tracer := provider.Tracer("meshkv")
	for ctx.Err() == nil {
		select {
		case r := <-e.queue:
			record(tracer, r)
		case <-ctx.Done():
		}
	}
	for range len(e.queue) {
		record(tracer, <-e.queue)
	}
	// Shutdown needs no deadline, because abort cancels the export after flushTimeout.
	// Its error is ignored, because the sender logs failed exports.
	_ = provider.Shutdown(context.WithoutCancel(ctx))
}

// record creates the span of a request, if it is sampled.
func record(tracer trace.Tracer, r api.Request) {
	ctx := propagation.TraceContext{}.Extract(context.Background(), propagation.MapCarrier{"traceparent": r.Parent})
	_, span := tracer.Start(ctx, "meshkv "+r.Operation, trace.WithSpanKind(trace.SpanKindServer), trace.WithTimestamp(r.Start))
	if !span.IsRecording() {
		return
	}
	span.SetAttributes(
		attribute.String("db.system.name", "meshkv"), attribute.String("db.operation.name", r.Operation),
		attribute.String("db.response.status_code", r.Code), attribute.String("meshkv.transport", r.Transport),
	)
	if r.Keyspace != "" {
		span.SetAttributes(attribute.String("db.namespace", r.Keyspace))
	}
	if r.Failed {
		span.SetAttributes(attribute.String("error.type", r.Code))
		span.SetStatus(codes.Error, "")
	}
	span.End(trace.WithTimestamp(r.Start.Add(r.Took)))
}

// A sender wraps the OTLP client to abort exports at shutdown, and to report lost spans without flooding the log.
type sender struct {
	sdk.SpanExporter
	exporter  *Exporter
	exporting context.Context
	warned    time.Time // time of the last warning; needs no lock, because the SDK does not call ExportSpans concurrently
}

func (s *sender) ExportSpans(ctx context.Context, spans []sdk.ReadOnlySpan) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.exporting, cancel)()
	e, cause := s.exporter, errors.New("the queue is full, because requests arrive faster than their spans are exported")
	if err := s.SpanExporter.ExportSpans(ctx, spans); err != nil {
		e.dropped.Add(int64(len(spans)))
		if cause = err; len(e.endpoint.Path) > 1 { // hide the URL's path in the error, because it may contain an API key
			cause = errors.New(oldmessage.Redact(err, e.endpoint.EscapedPath(), "/..."))
		}
	}
	if e.dropped.Load() > 0 && time.Since(s.warned) >= warnInterval {
		s.warned = time.Now()
		e.log.Warn("spans were not exported; check the collector, or sample with OTEL_TRACES_SAMPLER", "spans", e.dropped.Swap(0), "host", e.endpoint.Host, "err", cause)
	}
	return nil
}
