//go:build linux

package lab

import (
	"context"
	"io"
	"net/http"
	"strconv"
	"strings"
)

// consulAddr is the address of a node's Consul endpoint, on the loopback interface of its
// namespace.
const consulAddr = "127.0.0.1:8500"

// ConsulArgs returns the flags with which a node serves a strong keyspace to Consul
// clients. A plain cluster does not support them.
func ConsulArgs(keyspace string) []string {
	return []string{"--consul", consulAddr, "--consul-keyspace", keyspace, "--consul-node-timeout", "3s"}
}

// A ConsulResponse is a response of a node's Consul endpoint.
type ConsulResponse struct {
	Status int
	Index  uint64 // the header X-Consul-Index, or 0
	Body   []byte
}

// Consul sends one request to the node's Consul endpoint. It returns an error only if
// there is no complete response; [OutcomeOf] classifies that error.
func (n *Node) Consul(ctx context.Context, method, path, body string) (out ConsulResponse, err error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+consulAddr+path, strings.NewReader(body))
	if err != nil {
		return out, err
	}
	if token := n.AccessToken(); token != "" {
		req.Header.Set("X-Consul-Token", token)
	}
	resp, err := n.http.Do(req)
	if err != nil {
		return out, err
	}
	defer resp.Body.Close()
	out.Status = resp.StatusCode
	out.Index, _ = strconv.ParseUint(resp.Header.Get("X-Consul-Index"), 10, 64) // writes have no such header
	out.Body, err = io.ReadAll(resp.Body)
	return out, err
}
