package traces

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	sdk "go.opentelemetry.io/otel/sdk/trace"

	"github.com/meshkv/meshkv/internal/base/textfile"
)

// defaultTimeout is the default of OTEL_EXPORTER_OTLP_TIMEOUT.
const defaultTimeout = 10 * time.Second

// A transport sends every request to the endpoint's whole URL. The SDK alone would drop the
// query string, and unescape the path.
type transport struct {
	next     http.RoundTripper
	endpoint url.URL
	status   atomic.Int64 // of the last response, or 0 if the last request had none
}

func (t *transport) RoundTrip(r *http.Request) (*http.Response, error) {
	whole := r.Clone(r.Context())
	*whole.URL = t.endpoint
	t.status.Store(0)
	resp, err := t.next.RoundTrip(whole)
	if err == nil {
		t.status.Store(int64(resp.StatusCode))
	}
	return resp, err
}

// loadKeyPair is like tls.LoadX509KeyPair, but accepts every encoding that package textfile does.
func loadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, certErr := textfile.ReadFile(certFile)
	key, keyErr := textfile.ReadFile(keyFile)
	if err := cmp.Or(certErr, keyErr); err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}

// newHTTPClient returns a client that uses a new transport. With such a client, the SDK does not
// apply the variables for TLS and the timeout, although it still reports invalid ones.
func newHTTPClient(getenv func(string) string, endpoint *url.URL) (*http.Client, *transport, error) {
	config := new(tls.Config)
	if file := lookup(getenv, "OTEL_EXPORTER_OTLP_CERTIFICATE"); file != "" {
		text, err := textfile.ReadFile(file)
		if err != nil {
			return nil, nil, fmt.Errorf("read OTEL_EXPORTER_OTLP_CERTIFICATE: %w", err)
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(text) {
			return nil, nil, fmt.Errorf("OTEL_EXPORTER_OTLP_CERTIFICATE: %s contains no PEM certificate", file)
		}
	}
	cert, key := lookup(getenv, "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE"), lookup(getenv, "OTEL_EXPORTER_OTLP_CLIENT_KEY")
	if cert != "" && key != "" {
		pair, err := loadKeyPair(cert, key)
		if err != nil {
			return nil, nil, fmt.Errorf("read OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and its key: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	next := http.DefaultTransport.(*http.Transport).Clone()
	next.TLSClientConfig = config
	t := &transport{next: next, endpoint: *endpoint}
	t.endpoint.User = nil // see headersWithBasicAuth
	timeout := defaultTimeout
	if ms, err := strconv.Atoi(lookup(getenv, "OTEL_EXPORTER_OTLP_TIMEOUT")); err == nil && ms >= 0 {
		timeout = time.Duration(ms) * time.Millisecond
	}
	return &http.Client{Transport: t, Timeout: timeout}, t, nil
}

// unreadable lists the statuses with which collectors reject a body that they cannot decode.
var unreadable = []int64{http.StatusBadRequest, http.StatusUnsupportedMediaType, http.StatusUnprocessableEntity, http.StatusInternalServerError}

// A negotiator exports spans if no protocol is configured. It uses protobuf, as the OTLP
// specification recommends. Version 0.2 sent JSON, and some collectors read nothing else, so it
// repeats a rejected export in JSON, and keeps that encoding if the collector accepts it.
type negotiator struct {
	protobuf, json sdk.SpanExporter
	transport      *transport
	log            *slog.Logger
	useJSON        bool // needs no lock, because the SDK does not call ExportSpans concurrently
}

func (n *negotiator) ExportSpans(ctx context.Context, spans []sdk.ReadOnlySpan) error {
	if n.useJSON {
		return n.json.ExportSpans(ctx, spans)
	}
	err := n.protobuf.ExportSpans(ctx, spans)
	if err == nil || !slices.Contains(unreadable, n.transport.status.Load()) || n.json.ExportSpans(ctx, spans) != nil {
		return err
	}
	n.useJSON = true
	n.log.Info("the collector rejects protobuf, so spans are sent as JSON; set OTEL_EXPORTER_OTLP_PROTOCOL to choose the encoding")
	return nil
}

func (n *negotiator) Shutdown(ctx context.Context) error {
	return cmp.Or(n.protobuf.Shutdown(ctx), n.json.Shutdown(ctx))
}
