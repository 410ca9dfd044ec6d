// Package consulclient is a client for the few routes of Consul's HTTP API that a migration needs. Consul's
// own library would add its dependencies to every program that embeds meshkv; compat/consul checks the
// types here against it.
package consulclient

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/meshkv/meshkv/internal/base/textfile"
	"github.com/meshkv/meshkv/internal/format/display"
)

// maxResponse limits the body of a response.
const maxResponse = 512 << 20

var (
	// ErrDenied means that the agent has rejected the token, or hides something from it.
	ErrDenied   = errors.New("permission denied")
	errNotFound = errors.New("not found")
)

// Options configure a [Client].
type Options struct {
	// Addr is HOST[:PORT], or a URL with the scheme http, https or unix.
	Addr string
	// TokenFile is read for every request, so that the token can be rotated.
	TokenFile string
	// Getenv provides Consul's variables for TLS and, without TokenFile, for the token. It is required.
	Getenv func(name string) string
	// Dial opens the connections. It is required.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	// Timeout limits one request. Zero means no limit.
	Timeout time.Duration
}

// A Client talks to one agent. It is safe for concurrent use.
type Client struct {
	addr, base       string
	token, tokenFile string
	http             http.Client
}

// New validates the options, apart from the token. It does not connect.
func New(o Options) (*Client, error) {
	addr := strings.TrimSpace(o.Addr)
	if !strings.Contains(addr, "://") {
		scheme := "http://"
		if ssl, _ := strconv.ParseBool(o.Getenv("CONSUL_HTTP_SSL")); ssl { // any other text means false
			scheme = "https://"
		}
		if _, _, err := net.SplitHostPort(addr); err != nil && !strings.Contains(addr, "/") {
			addr += ":8500"
		}
		addr = scheme + addr
	}
	u, err := url.Parse(addr)
	isHTTP := err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Hostname() != "" && u.User == nil && u.RawQuery == ""
	if !isHTTP && (err != nil || u.Scheme != "unix" || u.Path == "") {
		return nil, errors.New("invalid address of a Consul agent: use HOST:PORT, https://HOST:PORT or unix:///PATH")
	}
	c := &Client{addr: o.Addr, base: strings.TrimSuffix(addr, "/"), token: o.Getenv("CONSUL_HTTP_TOKEN")}
	c.tokenFile = cmp.Or(o.TokenFile, o.Getenv("CONSUL_HTTP_TOKEN_FILE"))
	transport := &http.Transport{DialContext: o.Dial, DisableCompression: true, IdleConnTimeout: time.Minute}
	if transport.TLSClientConfig, err = tlsConfig(o.Getenv); err != nil {
		return nil, err
	}
	if u.Scheme == "unix" {
		c.base = "http://localhost"
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) { return o.Dial(ctx, "unix", u.Path) }
	}
	// A redirect would take the token to another address, or a write to another key.
	c.http = http.Client{Transport: transport, Timeout: o.Timeout, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	return c, nil
}

func tlsConfig(getenv func(string) string) (*tls.Config, error) {
	cfg := &tls.Config{ServerName: getenv("CONSUL_TLS_SERVER_NAME")}
	if path := getenv("CONSUL_CACERT"); path != "" {
		pem, err := textfile.ReadFile(path)
		if cfg.RootCAs = x509.NewCertPool(); err == nil && !cfg.RootCAs.AppendCertsFromPEM(pem) {
			err = errors.New("the file has no PEM certificate")
		}
		if err != nil {
			return nil, fmt.Errorf("CONSUL_CACERT: %w", err)
		}
	}
	if path := getenv("CONSUL_CLIENT_CERT"); path != "" {
		cert, err := tls.LoadX509KeyPair(path, getenv("CONSUL_CLIENT_KEY"))
		if err != nil {
			return nil, fmt.Errorf("CONSUL_CLIENT_CERT and CONSUL_CLIENT_KEY: %w", err)
		}
		cfg.Certificates = []tls.Certificate{cert}
	}
	return cfg, nil
}

// Addr returns the address as the user has given it.
func (c *Client) Addr() string { return c.addr }

// Close closes the idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Token returns the ACL token, which may be empty.
func (c *Client) Token() (string, error) {
	if c.tokenFile == "" {
		return c.token, nil
	}
	text, err := textfile.ReadFile(c.tokenFile)
	token := strings.TrimSpace(string(text))
	if err == nil && (token == "" || strings.ContainsFunc(token, unicode.IsSpace)) {
		err = fmt.Errorf("%s must contain only the token's secret ID", c.tokenFile)
	}
	if err != nil {
		return "", fmt.Errorf("read the Consul token: %w", err)
	}
	return token, nil
}

// A statusError is a response other than 200. It matches ErrDenied or errNotFound if that fits.
type statusError struct {
	request string
	status  int
	body    []byte
}

func (e *statusError) Error() string {
	return fmt.Sprintf("%s: status %d: %.200s", e.request, e.status, display.OneLine(string(e.body)))
}

func (e *statusError) Is(target error) bool {
	return e.status == http.StatusForbidden && target == ErrDenied || e.status == http.StatusNotFound && target == errNotFound
}

// Do sends a request for a path below /v1/, and returns the body of the response. The path is not yet escaped.
func (c *Client) Do(ctx context.Context, method, path, query string, body []byte) ([]byte, error) {
	target := url.URL{Path: "/v1/" + path, RawQuery: query}
	req, err := http.NewRequestWithContext(ctx, method, c.base+target.String(), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	token, err := c.Token()
	if err != nil {
		return nil, err
	}
	if token != "" {
		req.Header.Set("X-Consul-Token", token)
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	request := method + " " + target.EscapedPath()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s: %w", request, err)
	case len(text) > maxResponse:
		return nil, fmt.Errorf("%s: the response exceeds %s", request, display.Size(maxResponse))
	case resp.Header.Get("X-Consul-Results-Filtered-By-ACLs") == "true" && path != membersPath:
		return nil, fmt.Errorf("%s: %w: Consul's ACLs hide a part of the result", request, ErrDenied)
	case resp.StatusCode != http.StatusOK:
		return nil, &statusError{request, resp.StatusCode, text}
	}
	return text, nil
}

// Get decodes the JSON at a path into v.
func (c *Client) Get(ctx context.Context, path, query string, v any) error {
	text, err := c.Do(ctx, http.MethodGet, path, query, nil)
	if err == nil {
		if err = json.Unmarshal(text, v); err != nil {
			err = fmt.Errorf("GET /v1/%s: the response is not Consul's: %w", path, err)
		}
	}
	return err
}

// Put sends v as JSON.
func (c *Client) Put(ctx context.Context, path string, v any) error {
	body, err := json.Marshal(v)
	if err == nil {
		_, err = c.Do(ctx, http.MethodPut, path, "", body)
	}
	return err
}
