// Package kubernetes implements the commands that the Helm chart and the manifests in
// packaging/kubernetes run in their pods: the setup Job, and the servers' preStop hook.
package kubernetes

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
)

const (
	accountDir      = "/var/run/secrets/kubernetes.io/serviceaccount"
	maxResponseSize = 4 << 20 // Kubernetes stores objects of up to 1.5 MiB
)

var errNotFound = errors.New("not found")

// An API is a client of the Kubernetes API for one namespace. The few requests of
// Setup do not justify linking client-go.
type API struct {
	url, namespace, token string
	client                *http.Client
}

// InCluster returns a client that acts as the service account of this pod.
func InCluster() (*API, error) {
	files := make(map[string][]byte)
	for _, name := range []string{"namespace", "token", "ca.crt"} {
		var err error
		if files[name], err = os.ReadFile(filepath.Join(accountDir, name)); err != nil {
			return nil, fmt.Errorf("this command must run in a pod that mounts its service account token: %w", err)
		}
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(files["ca.crt"])
	return &API{
		url:       "https://" + net.JoinHostPort(os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT")),
		namespace: string(files["namespace"]),
		token:     string(files["token"]),
		client:    &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}},
	}, nil
}

// do sends body, if it is not nil, to a path such as "secrets/NAME" in an API group such as
// "api/v1". It decodes the response into out, if that is not nil.
func (a *API) do(ctx context.Context, method, group, path string, body, out any) error {
	var content bytes.Buffer
	if body != nil {
		if err := json.NewEncoder(&content).Encode(body); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, fmt.Sprintf("%s/%s/namespaces/%s/%s", a.url, group, a.namespace, path), &content)
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+a.token)
	req.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		req.Header.Set("Content-Type", "application/merge-patch+json")
	}
	resp, err := a.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	response := json.NewDecoder(io.LimitReader(resp.Body, maxResponseSize))
	switch {
	case resp.StatusCode == http.StatusNotFound:
		return fmt.Errorf("%s %s: %w", method, path, errNotFound)
	case resp.StatusCode >= http.StatusMultipleChoices:
		var status struct{ Message string }
		_ = response.Decode(&status) // the response of a proxy has no message
		return fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, status.Message)
	case out != nil:
		return response.Decode(out)
	}
	return nil
}
