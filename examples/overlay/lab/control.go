//go:build linux

package lab

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/examples/overlay"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
)

// attachment is the request body of POST /endpoints on the control port.
type attachment struct {
	Name string      `json:"name"`
	IP   netip.Addr  `json:"ip"`
	MAC  overlay.MAC `json:"mac"`
}

// control returns the handler for an agent's control port. It offers what a container
// runtime would need: claim an address, attach and detach an endpoint, and report the
// agent's state.
func control(a *overlay.Agent) http.Handler {
	mux := http.NewServeMux()
	answer := func(w http.ResponseWriter, err error) {
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.WriteHeader(http.StatusNoContent)
	}
	mux.HandleFunc("POST /endpoints", func(w http.ResponseWriter, r *http.Request) {
		var at attachment
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 4096)).Decode(&at); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		answer(w, a.Attach(r.Context(), overlay.Endpoint{Name: at.Name, IP: at.IP, MAC: at.MAC}))
	})
	mux.HandleFunc("POST /claims", func(w http.ResponseWriter, r *http.Request) {
		var ip netip.Addr
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 4096)).Decode(&ip); err != nil || !ip.Is4() {
			http.Error(w, "the body must be an IPv4 address as a JSON string", http.StatusBadRequest)
			return
		}
		claim, err := a.Claim(r.Context(), ip)
		if err != nil {
			answer(w, err)
			return
		}
		reply(w, claim)
	})
	mux.HandleFunc("GET /claims", func(w http.ResponseWriter, _ *http.Request) { reply(w, a.Claims()) })
	mux.HandleFunc("DELETE /endpoints", func(w http.ResponseWriter, r *http.Request) {
		answer(w, a.Detach(r.Context(), r.URL.Query().Get("key")))
	})
	mux.HandleFunc("GET /report", func(w http.ResponseWriter, _ *http.Request) { reply(w, a.Report()) })
	return mux
}

func reply(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(v)
}

// A hostClient talks to one host's agent, inside the host's namespace, and to its
// meshkv node.
type hostClient struct {
	Host
	ns   netlab.Namespace
	http *http.Client
	lab  *State
}

func (s *State) clientFor(h Host) hostClient {
	ns := s.namespace(h.Name)
	// Disable keep-alives, because every command is short-lived.
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
		if _, port, _ := net.SplitHostPort(addr); port == strconv.Itoa(APIPort) {
			return s.dialNode(ctx, h.Name)
		}
		return ns.DialContext(ctx, network, addr)
	}}
	return hostClient{h, ns, &http.Client{Transport: transport, Timeout: 5 * time.Second}, s}
}

// dialNode connects to the admin socket of a host's node.
func (s *State) dialNode(ctx context.Context, host string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "unix", s.dir.socket(host))
}

func (h hostClient) call(ctx context.Context, method string, port int, path string, body, into any) error {
	err := h.do(ctx, method, port, path, body, func(r io.Reader) error {
		if into == nil {
			return nil
		}
		return json.NewDecoder(r).Decode(into)
	})
	if err != nil {
		return fmt.Errorf("host %s: %w", h.Name, err)
	}
	return nil
}

func (h hostClient) do(ctx context.Context, method string, port int, path string, body any, read func(io.Reader) error) error {
	var sent io.Reader
	if body != nil {
		b, err := json.Marshal(body)
		if err != nil {
			return err
		}
		sent = bytes.NewReader(b)
	}
	req, err := http.NewRequestWithContext(ctx, method, fmt.Sprintf("http://127.0.0.1:%d%s", port, path), sent)
	if err != nil {
		return err
	}
	resp, err := h.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 500))
		return fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, bytes.TrimSpace(text))
	}
	return read(resp.Body)
}

// report fetches the agent's Report.
func (h hostClient) report(ctx context.Context) (overlay.Report, error) {
	var r overlay.Report
	err := h.call(ctx, "GET", ControlPort, "/report", nil, &r)
	return r, err
}

// awaitLease waits until the agent has a lease, and returns it.
func (h hostClient) awaitLease(ctx context.Context, within time.Duration) (lease overlay.Claim, err error) {
	err = agents.Await(ctx, within, "the lease of "+h.Name, func(ctx context.Context) error {
		r, err := h.report(ctx)
		if lease = r.Lease; err == nil && lease.Token == 0 {
			err = errors.New("the host has no lease")
		}
		return err
	})
	return lease, err
}

// awaitSynced waits until the host's node has completed the initial sync of the overlay's
// eventual keyspaces. Until then, the node cannot list them during a partition.
func (h hostClient) awaitSynced(ctx context.Context, within time.Duration) error {
	return agents.Await(ctx, within, "host "+h.Name, func(ctx context.Context) error {
		var status json.RawMessage
		if err := h.call(ctx, "GET", APIPort, "/v1/status", nil, &status); err != nil {
			return err
		}
		return agents.CheckSynced(status, overlay.NodesKeyspace, overlay.EndpointsKeyspace)
	})
}

// attach asks the agent to announce a container.
func (h hostClient) attach(ctx context.Context, c Container) error {
	return h.call(ctx, "POST", ControlPort, "/endpoints", attachment{Name: c.Name, IP: c.IP, MAC: c.MAC}, nil)
}

// members returns the status of each member that the node knows, by name.
func (h hostClient) members(ctx context.Context) (map[string]string, error) {
	var list struct {
		Members []struct{ Name, Status string }
	}
	if err := h.call(ctx, "GET", APIPort, "/v1/members", nil, &list); err != nil {
		return nil, err
	}
	status := map[string]string{}
	for _, m := range list.Members {
		status[m.Name] = m.Status
	}
	return status, nil
}

// digest asks the node for the digest of a keyspace.
func (h hostClient) digest(ctx context.Context, keyspace string) (string, error) {
	var d struct{ Digest string }
	err := h.call(ctx, "GET", APIPort, "/v1/digest/"+keyspace, nil, &d)
	return d.Digest, err
}

// records lists a keyspace at the host's node and decodes its entries.
func records[T any](ctx context.Context, h hostClient, keyspace string, decode func(client.Entry) (T, error)) (found []T, err error) {
	err = h.do(ctx, "GET", APIPort, "/v1/keys/"+keyspace+"?values=true&consistency=local", nil, func(r io.Reader) (err error) {
		found, err = readRecords(r, decode)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("host %s: list %s: %w", h.Name, keyspace, err)
	}
	return found, nil
}

// readRecords decodes a stream of JSON entries of any length. Like an agent, it skips
// records that are malformed.
func readRecords[T any](r io.Reader, decode func(client.Entry) (T, error)) (found []T, err error) {
	entries := json.NewDecoder(r)
	for {
		var e struct {
			Key      string
			KeyB64   []byte `json:"key_b64"`
			Value    []byte
			Modified time.Time
			Error    json.RawMessage
		}
		switch err := entries.Decode(&e); {
		case err == io.EOF:
			return found, nil
		case err != nil:
			return nil, err
		case e.Error != nil:
			return nil, errors.New(string(e.Error))
		}
		if e.KeyB64 != nil {
			e.Key = string(e.KeyB64)
		}
		if rec, err := decode(client.Entry{Key: e.Key, Value: e.Value, Modified: e.Modified}); err == nil {
			found = append(found, rec)
		}
	}
}

// kernel reads the tables of the host's VXLAN device directly, bypassing the agent.
func (h hostClient) kernel() (overlay.Tables, error) {
	nl, err := h.ns.Handle()
	if err != nil {
		return overlay.Tables{}, err
	}
	defer nl.Close()
	for _, name := range []string{vxlanLink, bridgeLink} { // correct entries are useless if a device is down
		link, err := nl.LinkByName(name)
		if err == nil && link.Attrs().Flags&net.FlagUp == 0 {
			err = errors.New("it is down")
		}
		if err != nil {
			return overlay.Tables{}, fmt.Errorf("host %s: device %s: %w", h.Name, name, err)
		}
	}
	dev, err := overlay.OpenDevice(nl, vxlanLink)
	if err != nil {
		return overlay.Tables{}, fmt.Errorf("host %s: %w", h.Name, err)
	}
	return dev.Tables()
}

// desiredTables computes the desired kernel tables from the host's meshkv node,
// bypassing the agent. A host that is not a server and cannot reach one cannot read the
// claims. In that case desiredTables uses the claims that the agent last saw, and
// returns the read error as claimsErr.
func (h hostClient) desiredTables(ctx context.Context, server bool) (want overlay.Tables, claimsErr, err error) {
	var r overlay.Records
	if r.Nodes, err = records(ctx, h, overlay.NodesKeyspace, overlay.DecodeNode); err != nil {
		return want, nil, err
	}
	if r.Endpoints, err = records(ctx, h, overlay.EndpointsKeyspace, overlay.DecodeEndpoint); err != nil {
		return want, nil, err
	}
	r.Claims, err = records(ctx, h, overlay.IPAMKeyspace, overlay.DecodeClaim)
	if err != nil && !server {
		claimsErr = err
		err = h.call(ctx, "GET", ControlPort, "/claims", nil, &r.Claims)
	}
	want, _ = overlay.Desired(h.Name, VNI, r, nil)
	return want, claimsErr, err
}

// leases reads the pool's allocations and then the claims, through the host's node.
func (h hostClient) leases(ctx context.Context) ([]client.Allocation, []overlay.Claim, error) {
	c, err := client.Dial(ctx, h.Name, &client.DialOptions{Dialer: func(ctx context.Context) (net.Conn, error) {
		return h.lab.dialNode(ctx, h.Name)
	}})
	if err != nil {
		return nil, nil, err
	}
	defer c.Close()
	strong, err := c.Strong(ctx, overlay.IPAMKeyspace)
	if err != nil {
		return nil, nil, err
	}
	blocks, err := (&overlay.IPAM{Strong: strong}).Allocations(ctx)
	if err != nil {
		return nil, nil, err
	}
	var claims []overlay.Claim
	for e, err := range strong.List(ctx, "", nil) {
		if err != nil {
			return nil, nil, err
		}
		claim, err := overlay.DecodeClaim(e)
		if err != nil {
			return nil, nil, err
		}
		claims = append(claims, claim)
	}
	return blocks, claims, nil
}
