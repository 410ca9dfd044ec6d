package services

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/meshkv/meshkv/client"
)

// ProbeHeader marks the requests of HTTP checks. A check comes from the node's own machine,
// but a remote client may have chosen its URL. A secured node therefore rejects requests
// with this header, so that a check cannot borrow the permissions of local processes.
const ProbeHeader = "Meshkv-Health-Check"

const probeUserAgent = "meshkv health check"

// maxProbeHeaders bounds the response headers of an HTTP check, in bytes.
const maxProbeHeaders = 64 << 10

// maxProbeBody bounds the response body that an HTTP check reads, in bytes. The check reads more
// than it keeps, because closing the connection early would fail the service's write.
const maxProbeBody = 16 << 20

// A dialFunc opens a TCP connection to host:port.
type dialFunc func(ctx context.Context, addr string) (net.Conn, error)

// probe runs an HTTP, TCP or gRPC check once.
func probe(ctx context.Context, dial dialFunc, c *client.HealthCheck) (client.CheckStatus, string) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	run, name := probeHTTP, "HTTP "+cmp.Or(c.Method, http.MethodGet)
	if c.TCP != "" {
		run, name = probeTCP, "TCP connect "+c.TCP
	} else if c.GRPC != "" {
		run, name = probeGRPC, "gRPC "+c.GRPC
	}
	status, output, err := run(ctx, dial, c)
	var withURL *url.Error
	switch {
	case err == nil:
		return status, name + ": " + output
	case ctx.Err() != nil:
		err = fmt.Errorf("no response within %s", c.Timeout)
	case errors.As(err, &withURL):
		err = withURL.Err // the output is replicated, and the URL may hold a secret
	}
	return client.CheckCritical, name + ": " + err.Error()
}

// probeTLS returns the TLS settings of a check.
func probeTLS(c *client.HealthCheck) *tls.Config {
	return &tls.Config{InsecureSkipVerify: c.TLSSkipVerify, ServerName: c.TLSServerName}
}

func probeTCP(ctx context.Context, dial dialFunc, c *client.HealthCheck) (client.CheckStatus, string, error) {
	conn, err := dial(ctx, c.TCP)
	if op := (*net.OpError)(nil); errors.As(err, &op) {
		err = op.Err // the output has the address already
	}
	if err != nil {
		return "", "", err
	}
	defer conn.Close()
	if c.TCPUseTLS {
		config := probeTLS(c)
		if config.ServerName == "" {
			config.ServerName, _, _ = net.SplitHostPort(c.TCP) // the address has been validated
			config.ServerName = cmp.Or(config.ServerName, "localhost")
		}
		secure := tls.Client(conn, config)
		defer secure.Close()
		if err := secure.HandshakeContext(ctx); err != nil {
			return "", "", fmt.Errorf("TLS handshake: %w", err)
		}
	}
	return client.CheckPassing, "success", nil
}

func probeHTTP(ctx context.Context, dial dialFunc, c *client.HealthCheck) (client.CheckStatus, string, error) {
	req, err := http.NewRequestWithContext(ctx, c.Method, c.HTTP, strings.NewReader(c.Body))
	if err != nil {
		return "", "", err
	}
	req.Header.Set("User-Agent", probeUserAgent)
	req.Header.Set("Accept", "text/plain, text/*, */*") // as Consul does; some servers require the header
	for name, values := range c.Header {
		req.Header[http.CanonicalHeaderKey(name)] = values
	}
	req.Host = cmp.Or(req.Header.Get("Host"), req.Host)
	req.Header.Set(ProbeHeader, "1")

	// Each probe uses a new connection and no proxy, as a new client of the service would.
	hc := http.Client{Transport: &http.Transport{
		DialContext:            func(_ context.Context, _, addr string) (net.Conn, error) { return dial(ctx, addr) },
		TLSClientConfig:        probeTLS(c),
		TLSHandshakeTimeout:    c.Timeout,
		DisableKeepAlives:      true,
		MaxResponseHeaderBytes: maxProbeHeaders,
	}}
	if c.DisableRedirects {
		hc.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	}
	resp, err := hc.Do(req)
	if err != nil {
		return "", "", err
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxOutput)) // the status code alone decides
	_, _ = io.CopyN(io.Discard, resp.Body, maxProbeBody-maxOutput)
	output := strings.TrimSpace(resp.Status + "\n" + string(body))
	switch {
	case resp.StatusCode >= 200 && resp.StatusCode < 300:
		return client.CheckPassing, output, nil
	case resp.StatusCode == http.StatusTooManyRequests:
		return client.CheckWarning, output, nil
	}
	return client.CheckCritical, output, nil
}
