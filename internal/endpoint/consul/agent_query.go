package consul

import (
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// This file serves the routes that read the agent's own services and checks.

// hashPollInterval is how often a query with ?hash looks for a change.
const hashPollInterval = time.Second

// local returns the agent's node and the instances that were registered at it. If only is not
// nil, they are those with its ID or name.
func (r *request) local(only *client.Service) (client.ServiceResult, error) {
	reply, err := r.api.Call(r.ctx, &client.Call{Op: client.OpQueryServices, Service: &client.ServiceCall{Kind: client.ServiceLocal, Service: only}})
	res, _ := reply.Document.(client.ServiceResult)
	res.Instances = keep(res.Instances, func(in *client.ServiceInstance) bool { return !isOwnService(&in.Service) })
	return res, err
}

func listLocalServices(r *request) (any, error) {
	local, err := r.local(nil)
	if err != nil {
		return nil, err
	}
	services, err := filtered(r, convertAll(local.Instances, func(in *client.ServiceInstance) serviceJSON { return serviceJSONOf(&in.Service) }))
	return servicesByID(services), err
}

func listLocalChecks(r *request) (any, error) {
	local, err := r.local(nil)
	if err != nil {
		return nil, err
	}
	checks, err := filtered(r, allChecks(local))
	byID := make(map[string]checkJSON)
	for _, c := range checks {
		byID[c.CheckID] = c
	}
	delete(byID, membershipCheckID)
	return byID, err
}

// localInstance returns the agent's instance with the ID r.arg.
func (r *request) localInstance() (*client.ServiceInstance, error) {
	local, err := r.local(&client.Service{ID: r.arg})
	if err != nil {
		return nil, err
	}
	if len(local.Instances) == 0 {
		return nil, statusErrorf(http.StatusNotFound, "no service with the ID %.60q is registered at this agent", r.arg)
	}
	return &local.Instances[0], nil
}

// describeLocalService blocks while the hash of the definition equals ?hash.
func describeLocalService(r *request) (any, error) {
	for deadline := time.Now().Add(r.wait); ; {
		in, err := r.localInstance()
		if err != nil {
			return nil, err
		}
		service := serviceJSONOf(&in.Service)
		text, _ := json.Marshal(service) // a serviceJSON always marshals
		hash := strconv.FormatUint(xxhash.Sum64(text), 16)
		if hash != r.params.Get("hash") || !time.Now().Before(deadline) {
			r.header["X-Consul-ContentHash"] = []string{hash}
			return struct {
				serviceJSON
				ContentHash string
			}{service, hash}, nil
		}
		if err := wait.Sleep(r.ctx, min(hashPollInterval, time.Until(deadline))); err != nil {
			return nil, err
		}
	}
}

// A localHealthJSON is an instance in the result of agent/health/service.
type localHealthJSON struct {
	AggregatedStatus client.CheckStatus // of the checks of the instance and its node, or "maintenance"
	Service          serviceJSON
	Checks           []checkJSON
}

func localHealthOf(in *client.ServiceInstance) localHealthJSON {
	checks := keep(checksOfInstance(in), func(c *checkJSON) bool { return c.CheckID != membershipCheckID })
	out := localHealthJSON{in.Status, serviceJSONOf(&in.Service), checks}
	if slices.ContainsFunc(checks, func(c checkJSON) bool { return c.Type == client.CheckTypeMaintenance }) {
		out.AggregatedStatus = "maintenance"
	}
	return out
}

func localHealthByID(r *request) (any, error) {
	in, err := r.localInstance()
	if err != nil {
		return nil, err
	}
	health := localHealthOf(in)
	return r.healthReply(health, health)
}

func localHealthByName(r *request) (any, error) {
	local, err := r.local(&client.Service{Name: r.arg})
	if err != nil {
		return nil, err
	}
	if len(local.Instances) == 0 {
		return nil, statusErrorf(http.StatusNotFound, "no service with the name %.140q is registered at this agent", r.arg)
	}
	all := convertAll(local.Instances, localHealthOf)
	return r.healthReply(all, all...)
}

// healthReply returns body with an HTTP status that tells a load balancer the worst health
// among the instances. If the client asks for text, the body is only the name of that health.
func (r *request) healthReply(body any, instances ...localHealthJSON) (reply, error) {
	order := []client.CheckStatus{client.CheckPassing, client.CheckWarning, client.CheckCritical, "maintenance"}
	worst := 0
	for i := range instances {
		worst = max(worst, slices.Index(order, instances[i].AggregatedStatus))
	}
	status := [...]int{http.StatusOK, http.StatusTooManyRequests, http.StatusServiceUnavailable, http.StatusServiceUnavailable}[worst]
	if r.params.Get("format") == "text" || strings.HasPrefix(r.http.Header.Get("Accept"), "text/plain") {
		return reply{status, typeText, []byte(order[worst])}, nil
	}
	return jsonReply(status, body)
}
