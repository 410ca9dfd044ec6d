package commands

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/ui"
)

func (a *app) uiCommand() *cobra.Command {
	var show bool
	cmd := &cobra.Command{
		Use:   "ui [--print]",
		Short: "Open the web UI in a browser",
		Long: "Print the URL of the web UI, and open it if a desktop is available.\n" +
			"On a secured cluster, the URL signs one browser in with this command's permissions. It can be used only once.",
		Example: "  meshkv ui\n  meshkv ui --print",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, cancel := a.deadline(cmd.Context())
			defer cancel()
			link, valid, err := a.uiLink(ctx)
			if err != nil {
				return err
			}
			switch a.output {
			case formatJSON:
				return a.printJSON(map[string]any{"url": link, "valid": valid})
			case formatRaw:
				_, err := fmt.Fprintln(a.stdout, link)
				return err
			}
			fmt.Fprintln(a.stdout, link)
			if valid != "" {
				fmt.Fprintf(a.stderr, "this URL signs in one browser, and must be opened within %s\n", valid)
			}
			if !show && isTerminal(a.stdout) {
				a.openBrowser(link)
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&show, "print", false, "only print the URL")
	return a.clientFlags(cmd)
}

// uiLink returns the web UI's URL at the first reachable node of --addr. The result
// valid is the lifetime of the sign-in code in the URL, or "" if no sign-in is needed.
func (a *app) uiLink(ctx context.Context) (link, valid string, err error) {
	hosts, err := remote.ParseAddrs(a.addr)
	if err != nil {
		return "", "", err
	}
	for _, host := range hosts {
		if link, valid, err = a.uiLinkAt(ctx, host); !errors.Is(err, client.ErrUnavailable) {
			break
		}
	}
	return link, valid, err
}

func (a *app) uiLinkAt(ctx context.Context, host string) (link, valid string, err error) {
	var sign struct{ Code, Valid string }
	web, base, err := a.httpClient(host)
	if err != nil {
		return "", "", err
	}
	defer web.CloseIdleConnections()
	err = requestJSON(ctx, web, http.MethodPost, base+"/v1/sign-in", &sign)
	if errors.Is(err, client.ErrNotFound) {
		return "", "", &usererr.Error{Text: "the node at " + display.Printable(host) + " runs a version of meshkv without a web UI", Cause: client.ErrBadRequest}
	}
	if err == nil && strings.HasPrefix(host, remote.UnixScheme) {
		var st struct {
			API string `json:"api_addr"`
		}
		if err = requestJSON(ctx, web, http.MethodGet, base+"/v1/status", &st); err == nil {
			base, err = browserURL(st.API)
		}
	}
	if err != nil {
		return "", "", err
	}
	if sign.Code == "" {
		return base + ui.Path, "", nil
	}
	return base + ui.Path + "#code=" + url.QueryEscape(sign.Code), sign.Valid, nil
}

// browserURL converts a node's API address into a base URL for a browser on the same
// machine. Loopback addresses use plain HTTP.
func browserURL(api string) (string, error) {
	at, err := netip.ParseAddrPort(api)
	switch {
	case err != nil:
		return "", &usererr.Error{Text: "the node serves no HTTP API, and therefore no web UI; start it with --http 127.0.0.1:" + remote.APIPort, Cause: client.ErrBadRequest}
	case at.Addr().IsUnspecified():
		return fmt.Sprintf("http://localhost:%d", at.Port()), nil
	case at.Addr().IsLoopback():
		return "http://" + at.String(), nil
	}
	return "https://" + at.String(), nil
}

// httpClient returns an HTTP client with the command's credentials, and the base URL
// for host, which is in the format of remote.ParseAddr.
func (a *app) httpClient(host string) (*http.Client, string, error) {
	t := &http.Transport{DialContext: a.sys.Dial}
	socket, local := strings.CutPrefix(host, remote.UnixScheme)
	switch {
	case local:
		t.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return a.sys.Dial(ctx, "unix", socket)
		}
		return &http.Client{Transport: t}, "http://localhost", nil
	case a.accessToken == "":
		return &http.Client{Transport: t}, "http://" + strings.TrimPrefix(host, "https://"), nil
	}
	var err error
	t.TLSClientConfig, err = tokenTLSConfig(a.accessToken, a.rootCAs)
	return &http.Client{Transport: t}, "https://" + strings.TrimPrefix(host, "https://"), err
}

// tokenTLSConfig returns the configuration with which an HTTP client presents the access token.
func tokenTLSConfig(accessToken string, rootCAs *x509.CertPool) (*tls.Config, error) {
	if token, err := trust.SuppliedAccessToken(accessToken); err == nil {
		return token.DialVerified(rootCAs, time.Now, "http/1.1")
	}
	token, err := trust.ParseAccessToken(accessToken)
	if err != nil {
		return nil, usererr.WithFix(usererr.Usagef("the access token: %w", err), usererr.CopyAccessToken)
	}
	return token.Dial(time.Now, "http/1.1")
}

// requestJSON sends a request without a body, and decodes the JSON response into v.
func requestJSON(ctx context.Context, web *http.Client, method, target string, v any) error {
	r, err := http.NewRequestWithContext(ctx, method, target, nil)
	if err != nil {
		return err
	}
	resp, err := web.Do(r)
	if err != nil {
		if failed, ok := errors.AsType[*url.Error](err); ok {
			err = failed.Err
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if errors.As(err, new(*tls.CertificateVerificationError)) {
			return fmt.Errorf("%w: %w; set --ca-file to the output of 'meshkv ca show', and use a name or address from the node's certificate", client.ErrDenied, err)
		}
		return fmt.Errorf("%w: %w", client.ErrUnavailable, err)
	}
	defer resp.Body.Close()
	var body bytes.Buffer
	if _, err := body.ReadFrom(http.MaxBytesReader(nil, resp.Body, 8<<20)); err != nil {
		return fmt.Errorf("%w: %w", client.ErrUnavailable, err)
	}
	if resp.StatusCode == http.StatusOK {
		return json.Unmarshal(body.Bytes(), v)
	}
	var refusal struct{ Error struct{ Message string } }
	_ = json.Unmarshal(body.Bytes(), &refusal) // if the body is not a meshkv error, the HTTP status is reported instead
	cause := client.ErrUnavailable
	switch resp.StatusCode {
	case http.StatusUnauthorized, http.StatusForbidden:
		cause = client.ErrDenied
	case http.StatusNotFound:
		cause = client.ErrNotFound
	}
	if refusal.Error.Message == "" {
		return fmt.Errorf("%w: the server at that address is not a meshkv node: %s", cause, resp.Status)
	}
	return &usererr.Error{Text: refusal.Error.Message, Cause: cause}
}

// openBrowser opens link in the desktop's browser. It ignores failures, because the
// link has also been printed.
func (a *app) openBrowser(link string) {
	program := []string{"xdg-open"}
	switch runtime.GOOS {
	case "darwin":
		program = []string{"open"}
	case "windows":
		program = []string{"rundll32", "url.dll,FileProtocolHandler"}
	default:
		x, _ := a.env("DISPLAY")
		wayland, _ := a.env("WAYLAND_DISPLAY")
		if x == "" && wayland == "" {
			return
		}
	}
	if strings.Contains(link, "#") {
		var err error
		if link, err = writeRedirectFile(link); err != nil {
			return
		}
	}
	cmd := exec.Command(program[0], append(program[1:], link)...)
	if cmd.Start() == nil {
		go func() { _ = cmd.Wait() }() // reap the child; nothing waits for the browser
	}
}

// writeRedirectFile writes a private HTML file that redirects to link, replacing any
// earlier one. This keeps the sign-in code out of the browser's command line, which
// other users can read.
func writeRedirectFile(link string) (path string, err error) {
	dir, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	if dir = filepath.Join(dir, "meshkv"); os.MkdirAll(dir, 0o700) != nil {
		return "", errors.New("cannot create a directory for the HTML file that redirects the browser to the web UI")
	}
	path = filepath.Join(dir, "ui.html")
	_ = os.Remove(path) // remove the old file first, because WriteFile would keep its permissions
	page := `<!doctype html><meta http-equiv="refresh" content="0; url=` + html.EscapeString(link) + `">`
	return path, os.WriteFile(path, []byte(page), 0o600)
}
