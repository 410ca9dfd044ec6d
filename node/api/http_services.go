package api

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

const (
	serviceShape = `a service such as {"name":"web","port":8080,"checks":[{"http":"http://127.0.0.1:8080/health"}]}`
	checkShape   = `a check such as {"ttl":"30s"}`
)

// serviceQuery parses the filters of a query, and the parameters that make it block.
func (q *query) serviceQuery(service string) *client.ServiceQuery {
	sq := &client.ServiceQuery{Service: service, Node: q.string("node"), Address: q.string("address"), Wait: q.duration("wait")}
	sq.Index, _ = q.number("index")
	q.known["tag"], sq.Tags = true, q.values["tag"]
	if statuses := q.string("status"); statuses != "" {
		for status := range strings.SplitSeq(statuses, ",") {
			sq.Status = append(sq.Status, client.CheckStatus(status))
		}
	}
	return sq
}

// queryServices executes a query, and writes the JSON of render(result). All requests that
// receive the same result share one encoding.
func (s *Server) queryServices(ctx context.Context, w http.ResponseWriter, q *query, kind client.ServiceCallKind, service string, render func(*client.ServiceResult) any) error {
	call := &client.ServiceCall{Kind: kind, Query: *q.serviceQuery(service)}
	if err := q.finish(); err != nil {
		return err
	}
	reply, err := s.Call(ctx, &client.Call{Op: client.OpQueryServices, Service: call})
	// Ignore the error, which only httptest's recorder returns.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(s.opts.WriteTimeout))
	if err != nil {
		return err
	}
	result := reply.Document.(client.ServiceResult)
	body, err := result.Encodings.Get("http", func() ([]byte, error) {
		var b bytes.Buffer
		err := jsonLine(&b, render(&result))
		return b.Bytes(), err
	})
	if err != nil {
		return err
	}
	return writeBody(w, "application/json", body)
}

func orEmpty[T any](all []T) []T {
	if all == nil {
		return []T{}
	}
	return all
}

func (s *Server) getServices(ctx context.Context, w http.ResponseWriter, _ *http.Request, _ *call, q *query) error {
	return s.queryServices(ctx, w, q, client.ServiceSummaries, "", func(r *client.ServiceResult) any {
		return servicesJSON{r.Index, orEmpty(r.Services)}
	})
}

// getInstances serves the instances of the service in the path, or of all services.
func (s *Server) getInstances(ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
	return s.queryServices(ctx, w, q, client.ServiceInstances, c.key, func(r *client.ServiceResult) any {
		answer := instancesJSON{Index: r.Index, Instances: orEmpty(r.Instances)}
		if c.key == "" {
			answer.Nodes = orEmpty(r.Nodes)
		}
		return answer
	})
}

func (s *Server) getLocalServices(ctx context.Context, w http.ResponseWriter, _ *http.Request, _ *call, q *query) error {
	if err := q.finish(); err != nil {
		return err
	}
	r, err := client.ServicesOf(s).Local(ctx)
	if err != nil {
		return err
	}
	return writeJSON(w, localServicesJSON{orEmpty(r.Instances), r.Nodes[0]})
}

// confirm responds with answer unless err is set.
func confirm(w http.ResponseWriter, answer any, err error) error {
	if err != nil {
		return err
	}
	return writeJSON(w, answer)
}

// checkSameID rejects a body whose ID contradicts the one in the path.
func checkSameID(inBody, inPath string) error {
	if inBody != "" && inBody != inPath {
		return fmt.Errorf("%w: the ID in the body differs from the one in the path; omit it", client.ErrBadRequest)
	}
	return nil
}

func (s *Server) putService(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	var service client.Service
	if err := s.readJSON(w, withObjectLimit(r, maxServiceObjects, errServiceObjects), c, q, &service, serviceShape); err != nil {
		return err
	}
	if err := checkSameID(service.ID, c.key); err != nil {
		return err
	}
	service.ID, service.Name = c.key, cmp.Or(service.Name, c.key)
	return confirm(w, registeredJSON{c.key}, client.ServicesOf(s).Register(ctx, service, nil))
}

func (s *Server) deleteService(ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
	if err := q.finish(); err != nil {
		return err
	}
	return confirm(w, deregisteredJSON{c.key}, client.ServicesOf(s).Deregister(ctx, c.key))
}

// setMaintenance starts (PUT) or ends (DELETE) the maintenance of the service in the path,
// or of the node.
func (s *Server) setMaintenance(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	on, reason := r.Method == http.MethodPut, ""
	if on {
		reason = q.string("reason")
	}
	if err := q.finish(); err != nil {
		return err
	}
	if err := client.ServicesOf(s).SetMaintenance(ctx, c.key, on, reason); err != nil {
		return err
	}
	return writeJSON(w, maintenanceJSON{on})
}

func (s *Server) putCheck(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	var check client.HealthCheck
	service := q.string("service")
	if err := s.readJSON(w, r, c, q, &check, checkShape); err != nil {
		return err
	}
	if err := checkSameID(check.ID, c.key); err != nil {
		return err
	}
	check.ID = c.key
	return confirm(w, registeredJSON{c.key}, client.ServicesOf(s).RegisterCheck(ctx, service, check, nil))
}

// postCheck updates a TTL check. Without a body, it reports that the check is passing.
func (s *Server) postCheck(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	update := checkUpdateBody{Status: client.CheckPassing}
	if err := s.readJSON(w, r, c, q, &update, `{"status":"passing","output":"TEXT"}`); err != nil {
		return err
	}
	return confirm(w, checkUpdatedJSON{c.key}, client.ServicesOf(s).UpdateCheck(ctx, c.key, update.Status, update.Output))
}

func (s *Server) deleteCheck(ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
	if err := q.finish(); err != nil {
		return err
	}
	return confirm(w, deregisteredJSON{c.key}, client.ServicesOf(s).DeregisterCheck(ctx, c.key))
}
