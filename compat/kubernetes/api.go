package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
)

// An api is a minimal Kubernetes API client. It uses no client library, so it sends
// only the requests that the script makes.
type api struct {
	url, token string
	client     *http.Client
}

func newAPI(url, token string) *api {
	return &api{url, token, &http.Client{Transport: &http.Transport{
		TLSClientConfig:     &tls.Config{InsecureSkipVerify: true}, // the API server has just generated a self-signed certificate
		MaxIdleConnsPerHost: 32,
	}}}
}

// A statusError is an HTTP error response.
type statusError struct {
	code int
	body string
}

func (e *statusError) Error() string { return fmt.Sprintf("status %d: %.500s", e.code, e.body) }

// An object holds the fields of a Kubernetes object that the script uses.
type object struct {
	Metadata struct {
		Name, Namespace, ResourceVersion, DeletionTimestamp string
	}
	Spec struct {
		NodeName string
	}
	Status struct {
		Phase string
	}
}

func (a *api) open(ctx context.Context, method, path string, body any) (io.ReadCloser, error) {
	var send io.Reader
	if body != nil {
		b, err := json.Marshal(body)
		if err != nil {
			return nil, err
		}
		send = bytes.NewReader(b)
	}
	r, err := http.NewRequestWithContext(ctx, method, a.url+path, send)
	if err != nil {
		return nil, err
	}
	if a.token != "" {
		r.Header.Set("Authorization", "Bearer "+a.token)
	}
	r.Header.Set("Content-Type", "application/json")
	if method == "PATCH" {
		r.Header.Set("Content-Type", "application/merge-patch+json")
	}
	out, err := a.client.Do(r)
	if err != nil {
		return nil, err
	}
	if out.StatusCode >= 300 {
		defer out.Body.Close()
		b, _ := io.ReadAll(out.Body)
		return nil, &statusError{out.StatusCode, string(b)}
	}
	return out.Body, nil
}

// do sends a request, and decodes the response into out unless that is nil.
func (a *api) do(ctx context.Context, method, path string, body, out any) error {
	resp, err := a.open(ctx, method, path, body)
	if err != nil {
		return err
	}
	defer resp.Close()
	if out == nil {
		_, err = io.Copy(io.Discard, resp)
		return err
	}
	return json.NewDecoder(resp).Decode(out)
}

// A list is a page of objects.
type list struct {
	Metadata struct{ ResourceVersion, Continue string }
	Items    []object
}

// An event is one event of a Kubernetes watch.
type event struct {
	Type   string
	Object object
}

// watch calls handle for each event of the watch at path. It returns nil when the watch
// ends, or the first error.
func (a *api) watch(ctx context.Context, path string, handle func(event) error) error {
	resp, err := a.open(ctx, "GET", path, nil)
	if err != nil {
		return err
	}
	defer resp.Close()
	lines := json.NewDecoder(bufio.NewReader(resp))
	for {
		var ev event
		switch err := lines.Decode(&ev); {
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		}
		if err := handle(ev); err != nil {
			return err
		}
	}
}
