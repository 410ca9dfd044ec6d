package consul

import (
	"slices"

	"github.com/meshkv/meshkv/client"
)

// This file serves the routes that manage the agent's own services and checks.

func registerService(r *request) (any, error) {
	var d serviceDefinition
	if err := r.decodeBody(&d); err != nil {
		return nil, err
	}
	replace, err := r.boolParam("replace-existing-checks")
	if err != nil {
		return nil, err
	}
	return r.registered(d.warnings, r.services().Register(r.ctx, d.Service, &client.RegisterOptions{KeepChecks: !replace}))
}

// registered returns the result of a registration, and logs its warnings if it has succeeded.
func (r *request) registered(warnings []string, err error) (any, error) {
	if err == nil && len(warnings) > 0 {
		r.server.opts.Logger.Warn("a Consul registration has fields without effect", "fields", slices.Compact(warnings))
	}
	return nil, err
}

func deregisterService(r *request) (any, error) { return nil, r.services().Deregister(r.ctx, r.arg) }

// setMaintenance starts or ends the maintenance of the service r.arg, or of the node if
// the route has no argument.
func setMaintenance(r *request) (any, error) {
	if r.params.Get("enable") == "" {
		return nil, badRequestf("?enable is missing: add ?enable=true or ?enable=false")
	}
	on, err := r.boolParam("enable")
	if err != nil {
		return nil, err
	}
	return nil, r.services().SetMaintenance(r.ctx, r.arg, on, r.params.Get("reason"))
}

func registerCheck(r *request) (any, error) {
	var d checkDefinition
	if err := r.decodeBody(&d); err != nil {
		return nil, err
	}
	return r.registered(d.warnings, r.services().RegisterCheck(r.ctx, d.serviceID, d.HealthCheck, nil))
}

func deregisterCheck(r *request) (any, error) { return nil, r.services().DeregisterCheck(r.ctx, r.arg) }

// setCheckStatus returns the handler that reports the given status for a TTL check.
func setCheckStatus(status client.CheckStatus) handler {
	return func(r *request) (any, error) {
		return nil, r.services().UpdateCheck(r.ctx, r.arg, status, r.params.Get("note"))
	}
}

func updateCheck(r *request) (any, error) {
	var update struct {
		Status client.CheckStatus
		Output string
	}
	if err := r.decodeBody(&update); err != nil {
		return nil, err
	}
	return nil, r.services().UpdateCheck(r.ctx, r.arg, update.Status, update.Output)
}

// reloadAgent makes the agent read its configuration and its service files again.
func reloadAgent(r *request) (any, error) {
	_, err := r.api.Call(r.ctx, &client.Call{Op: client.OpReload})
	return nil, err
}
