package consul

import (
	"cmp"
	"errors"
	"reflect"
	"time"

	"github.com/meshkv/meshkv/client"
)

// Advice for the fields of definitions that meshkv does not support.
const (
	noServiceMesh unsupported = "meshkv has no service mesh; remove the field"
	noCheckType   unsupported = "use an HTTP, TCP, gRPC or TTL check instead"
	noScripts     unsupported = "only a service file can define a script check, at an agent with --script-checks"
	noDocker      unsupported = "meshkv has no Docker checks; use a script check that runs docker exec"
)

// minDeregisterAfter is the shortest DeregisterCriticalServiceAfter. Consul raises lower values,
// and definitions rely on that: a new check is critical until its service has started.
const minDeregisterAfter = time.Minute

// A serviceDefinition is a service in Consul's JSON format, as in a registration or a
// service file.
type serviceDefinition struct {
	client.Service
	warnings []string // about ignored fields
}

// UnmarshalJSON implements json.Unmarshaler.
func (d *serviceDefinition) UnmarshalJSON(object []byte) error {
	var (
		check  checkDefinition
		checks []checkDefinition
	)
	onlyForMesh := ignored{&d.warnings, "meshkv has no service mesh"}
	err := fields{
		"id": &d.ID, "name": &d.Name, "tags": &d.Tags, "address": &d.Address, "port": &d.Port, "meta": &d.Meta,
		"weights": &d.Weights, "enabletagoverride": &d.EnableTagOverride, "check": &check, "checks": &checks,

		"token": new(string), // a registration has the permissions of its request, or of the agent

		"taggedaddresses": &d.TaggedAddresses, "ports": &d.Ports,

		"service": unsupported(`put the service's name in "Name", and its other fields beside it, without a wrapper`),

		"kind": noServiceMesh, "connect": new(noConnect), "proxy": new(noProxy),
		"socketpath": onlyForMesh, "ai": onlyForMesh, "namespace": new(onlyDefault), "partition": new(onlyDefault), "locality": onlyForMesh,
	}.decode(object)
	for _, c := range append([]checkDefinition{check}, checks...) {
		d.warnings = append(d.warnings, c.warnings...)
		if !reflect.ValueOf(c.HealthCheck).IsZero() { // some clients send an empty object for no check
			d.Checks = append(d.Checks, c.HealthCheck)
		}
	}
	return err
}

// A checkDefinition is a health check in Consul's JSON format.
type checkDefinition struct {
	client.HealthCheck
	serviceID string   // the service of a check that is defined by itself; empty for the node
	warnings  []string // about ignored fields
}

// UnmarshalJSON implements json.Unmarshaler.
func (d *checkDefinition) UnmarshalJSON(object []byte) error {
	var id, checkID string
	err := fields{
		"id": &id, "checkid": &checkID, "name": &d.Name, "notes": &d.Notes, "status": &d.Status, "serviceid": &d.serviceID,
		"ttl": (*duration)(&d.TTL), "tcp": &d.TCP, "tcpusetls": &d.TCPUseTLS, "grpc": &d.GRPC, "grpcusetls": &d.GRPCUseTLS,
		"http": &d.HTTP, "method": &d.Method, "header": &d.Header, "body": &d.Body,
		"tlsskipverify": &d.TLSSkipVerify, "tlsservername": &d.TLSServerName, "disableredirects": &d.DisableRedirects,
		"interval": (*duration)(&d.Interval), "timeout": (*duration)(&d.Timeout),
		"successbeforepassing": &d.SuccessBeforePassing, "failuresbeforewarning": &d.FailuresBeforeWarning, "failuresbeforecritical": &d.FailuresBeforeCritical,
		"deregistercriticalserviceafter": (*duration)(&d.DeregisterCriticalAfter),

		"token": new(string),

		"args": noScripts, "scriptargs": noScripts, "script": noScripts, "dockercontainerid": noDocker,
		"h2ping": noCheckType, "h2pingusetls": new(bool), "udp": noCheckType,
		"osservice": noCheckType, "aliasnode": noCheckType, "aliasservice": noCheckType,
		"shell":         ignored{&d.warnings, "only Docker checks use it"},
		"outputmaxsize": new(int), // the catalog has its own, fixed limits
		"namespace":     new(onlyDefault), "partition": new(onlyDefault),
	}.decode(object)
	if id != "" && checkID != "" && id != checkID {
		return cmp.Or(err, errors.New("ID and CheckID differ; remove one"))
	}
	d.ID = cmp.Or(id, checkID)
	if d.DeregisterCriticalAfter > 0 {
		d.DeregisterCriticalAfter = max(d.DeregisterCriticalAfter, minDeregisterAfter)
	}
	d.GRPCUseTLS = d.GRPCUseTLS && d.GRPC != "" // some clients set it for every check
	return err
}
