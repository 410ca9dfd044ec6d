package main

import (
	"bytes"
	"context"
	"crypto/tls"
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
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/ui"
)

func (a *app) uiCommand() *cobra.Command {
	var show bool
	cmd := &cobra.Command{
		Use:   "ui [--print]",
		Short: "Open the page that shows the cluster in a browser",
		Long: "Print the address of the page that shows the cluster, and open it where there is a desktop.\n" +
			"On a secured cluster the address signs a browser in, with the rights of this command. It is good once.",
		Args: exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, cancel := a.deadline(cmd.Context())
			defer cancel()
			link, valid, err := a.pageLink(ctx)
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
				fmt.Fprintf(a.stderr, "it signs in one browser, within %s\n", valid)
			}
			if !show && isTerminal(a.stdout) {
				a.browse(link)
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&show, "print", false, "only print the address")
	return a.clientFlags(cmd)
}

// pageLink is the address of the page at the first node of --addr that answers, and for how long it signs in.
// Empty: it need not.
func (a *app) pageLink(ctx context.Context) (link, valid string, err error) {
	hosts, err := apiHosts(a.addr)
	if err != nil {
		return "", "", err
	}
	for _, host := range hosts {
		if link, valid, err = a.pageAt(ctx, host); !errors.Is(err, client.ErrUnavailable) {
			break
		}
	}
	return link, valid, err
}

func (a *app) pageAt(ctx context.Context, host string) (link, valid string, err error) {
	var sign struct{ Code, Valid string }
	web, base, err := a.web(host)
	if err != nil {
		return "", "", err
	}
	defer web.CloseIdleConnections()
	err = exchange(ctx, web, http.MethodPost, base+"/v1/sign-in", &sign)
	if errors.Is(err, client.ErrNotFound) {
		return "", "", &failure{text: "the node at " + printable(host) + " runs a version of meshkv without a page", cause: client.ErrBadRequest}
	}
	if err == nil && strings.HasPrefix(host, unixScheme) {
		var st struct {
			API string `json:"api_addr"`
		}
		if err = exchange(ctx, web, http.MethodGet, base+"/v1/status", &st); err == nil {
			base, err = browsable(st.API)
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

// browsable is where a browser of this machine finds a node that was asked at its socket. Plain HTTP is for loopback addresses.
func browsable(api string) (string, error) {
	at, err := netip.ParseAddrPort(api)
	switch {
	case err != nil:
		return "", &failure{text: "the node serves no HTTP API, and so no page: start it with --http 127.0.0.1:" + apiPort, cause: client.ErrBadRequest}
	case at.Addr().IsUnspecified():
		return fmt.Sprintf("http://localhost:%d", at.Port()), nil
	case at.Addr().IsLoopback():
		return "http://" + at.String(), nil
	}
	return "https://" + at.String(), nil
}

// web is a client of the HTTP API at host, as apiHost gives it, with the credential that commands have.
func (a *app) web(host string) (*http.Client, string, error) {
	t := &http.Transport{DialContext: a.sys.dial}
	socket, local := strings.CutPrefix(host, unixScheme)
	switch {
	case local:
		t.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return a.sys.dial(ctx, "unix", socket)
		}
		return &http.Client{Transport: t}, "http://localhost", nil
	case a.accessToken == "":
		return &http.Client{Transport: t}, "http://" + strings.TrimPrefix(host, "https://"), nil
	}
	token, err := trust.ParseAccessToken(a.accessToken)
	if err != nil {
		return nil, "", usagef("the access token: %v", err)
	}
	var config *tls.Config
	if config, err = token.Dial(time.Now, "http/1.1"); err != nil {
		return nil, "", err
	}
	t.TLSClientConfig = config
	return &http.Client{Transport: t}, "https://" + strings.TrimPrefix(host, "https://"), nil
}

// exchange sends a request without a body, and reads the answer into v.
func exchange(ctx context.Context, web *http.Client, method, target string, v any) error {
	r, err := http.NewRequestWithContext(ctx, method, target, nil)
	if err != nil {
		return err
	}
	resp, err := web.Do(r)
	if err != nil {
		var failed *url.Error
		if errors.As(err, &failed) {
			err = failed.Err
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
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
	_ = json.Unmarshal(body.Bytes(), &refusal) // whatever else answers there gives its status
	cause := client.ErrUnavailable
	switch resp.StatusCode {
	case http.StatusUnauthorized, http.StatusForbidden:
		cause = client.ErrDenied
	case http.StatusNotFound:
		cause = client.ErrNotFound
	}
	if refusal.Error.Message == "" {
		return fmt.Errorf("%w: what answers there is no node of meshkv: %s", cause, resp.Status)
	}
	return &failure{text: refusal.Error.Message, cause: cause}
}

// browse opens an address in the browser of a desktop, if there is one. Whoever has none has the address.
func (a *app) browse(link string) {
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
		if link, err = leadingTo(link); err != nil {
			return
		}
	}
	cmd := exec.Command(program[0], append(program[1:], link)...)
	if cmd.Start() == nil {
		go func() { _ = cmd.Wait() }() // it ends by itself, at the latest with this process
	}
}

// leadingTo is a file that leads a browser to a link: other users of the machine can read the command lines of programs, but
// not the file. The next one replaces it.
func leadingTo(link string) (path string, err error) {
	dir, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	if dir = filepath.Join(dir, "meshkv"); os.MkdirAll(dir, 0o700) != nil {
		return "", errors.New("no directory for the link")
	}
	path = filepath.Join(dir, "ui.html")
	_ = os.Remove(path) // whatever its mode was
	page := `<!doctype html><meta http-equiv="refresh" content="0; url=` + html.EscapeString(link) + `">`
	return path, os.WriteFile(path, []byte(page), 0o600)
}
