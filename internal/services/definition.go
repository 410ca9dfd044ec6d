package services

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/meshkv/meshkv/client"
)

// Limits of one node.
const (
	maxServices        = 16384    // registered instances
	maxProbes          = 1024     // checks without a TTL
	maxChecks          = 64       // checks of one instance, or of the node itself
	maxName            = 128      // bytes of a service name
	maxID              = 256      // bytes of a service ID
	maxCheckID         = 300      // bytes of a check ID, which by default contains the service ID
	maxDefinition      = 32 << 10 // bytes of one instance with its checks, as JSON
	maxOutput          = 4 << 10  // bytes of a check's output that the node keeps
	maxPublishedOutput = 256      // bytes of the output, or of the reason for maintenance, that it replicates
	maxRecordOutput    = 4 << 10  // bytes of output that it replicates for all checks of one instance

	minInterval     = time.Second
	defaultInterval = 10 * time.Second
	defaultTimeout  = 10 * time.Second
)

// The IDs of the checks that the catalog adds. The last two are the ones that Consul uses.
const (
	membershipCheck          = "_membership"
	nodeMaintenanceCheck     = "_node_maintenance"
	serviceMaintenancePrefix = "_service_maintenance:"
)

var (
	namePattern  = regexp.MustCompile(`^[ -.0-~]+$`) // printable ASCII but the slash, which ends the name in a key
	plainPattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]*$`)
	hostPattern  = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9._-]*$`)
	tokenPattern = regexp.MustCompile("^[!#$%&'*+.^_`|~0-9A-Za-z-]+$") // RFC 9110, section 5.6.2
)

// A definition is what was registered under one ID. The definition with the empty ID and
// name holds the node's own checks. A definition is not modified once it is installed.
type definition struct {
	Service     client.Service `json:"service"`
	Maintenance bool           `json:"maintenance,omitempty"`
	Reason      string         `json:"reason,omitempty"` // for the maintenance

	transient       bool              // the registration is not written to disk
	held            bool              // the definition belongs to a hold, and is transient too
	restored        bool              // the definition was read from disk
	declared        bool              // the service is from a file, and is transient too
	offered         bool              // the service is the agent's own, and is transient too; see Catalog.Offer
	bridged         *BridgedService   // nil unless the service is from a Bridge, and is transient too
	scripts         map[string]Script // by check ID; such checks are always in transientChecks
	transientChecks []string          // IDs of the checks that are not written to disk
	addedChecks     []string          // IDs of the checks of a transient definition that are written to disk
}

func invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %s", client.ErrBadRequest, fmt.Sprintf(format, args...))
}

// ValidName reports whether a service can have this name.
func ValidName(name string) bool {
	return len(name) <= maxName && namePattern.MatchString(name) && !strings.EqualFold(name, nodeService)
}

// PlainName reports whether a service name has only the characters of a DNS name. Version 0.3
// and the command line accept no other names.
func PlainName(name string) bool { return plainPattern.MatchString(name) }

func checkName(name string) error {
	if !ValidName(name) {
		return invalid("invalid service name %.140q: use 1 to %d printable ASCII characters without a slash; %s is reserved", name, maxName, nodeService)
	}
	return nil
}

// checkID validates the ID of a service or a check; kind says which.
func checkID(kind, id string, limit int) error {
	if id == "" || len(id) > limit || !utf8.ValidString(id) || strings.ContainsFunc(id, unicode.IsControl) {
		return invalid("invalid %s ID %.60q: use 1 to %d bytes of text without control characters", kind, id, limit)
	}
	return nil
}

// normalizeService validates s, and returns a deep copy with all defaults filled in. If there
// are scripts, they are as in [Declarations.AddService].
func normalizeService(s client.Service, scripts ...Script) (client.Service, error) {
	s.ID = cmp.Or(s.ID, s.Name)
	if err := cmp.Or(checkName(s.Name), checkID("service", s.ID, maxID), checkCount(s.Checks)); err != nil {
		return s, err
	}
	if inner := strings.TrimSuffix(strings.TrimPrefix(s.Address, "["), "]"); s.Address == "["+inner+"]" {
		if ip, _ := netip.ParseAddr(inner); ip.Is6() {
			s.Address, s.BracketAddress = inner, true
		}
	}
	s.Address = canonicalHost(s.Address)
	if err := normalizePorts(&s); err != nil {
		return s, err
	}
	isHost := len(s.Address) <= 254 && hostPattern.MatchString(s.Address)
	if _, err := netip.ParseAddr(s.Address); err != nil && s.Address != "" && !isHost {
		return s, invalid("invalid service address %.60q: use an IP address or a host name, and give the port separately", s.Address)
	}
	if s.Port < 0 || s.Port > 65535 {
		return s, invalid("invalid service port %d: use 0 to 65535", s.Port)
	}
	if s.Weights == (client.ServiceWeights{}) {
		s.Weights = client.ServiceWeights{Passing: 1, Warning: 1}
	}
	if w := s.Weights; w.Passing < 1 || w.Passing > 65535 || w.Warning < 0 || w.Warning > 65535 {
		return s, invalid("invalid service weights: passing must be 1 to 65535, and warning 0 to 65535")
	}
	s.Tags, s.Meta, s.Checks = slices.Clone(s.Tags), maps.Clone(s.Meta), slices.Clone(s.Checks)
	s.TaggedAddresses = maps.Clone(s.TaggedAddresses)
	for i, c := range s.Checks {
		if c.ID == "" {
			if c.ID = "service:" + s.ID; len(s.Checks) > 1 {
				c.ID += ":" + strconv.Itoa(i+1)
			}
		}
		if indexOfCheck(s.Checks[:i], c.ID) >= 0 {
			return s, invalid("two checks of the service have the ID %.60q", c.ID)
		}
		c.Name = cmp.Or(c.Name, "Service '"+s.Name+"' check")
		var script Script
		if len(scripts) > 0 {
			script = scripts[i]
		}
		var err error
		if s.Checks[i], err = normalizeScriptedCheck(c, script); err != nil {
			return s, err
		}
	}
	return s, nil
}

// normalizePorts validates and copies s.Ports, and makes the default one s.Port unless that is set.
func normalizePorts(s *client.Service) error {
	s.Ports = slices.Clone(s.Ports)
	named, hasDefault := make(map[string]bool), false
	for _, p := range s.Ports {
		switch {
		case p.Name == "" || named[p.Name]:
			return invalid("invalid port name %.60q: give each port a name of its own", p.Name)
		case p.Port < 1 || p.Port > 65535:
			return invalid("invalid number %d of the port %.60q: use 1 to 65535", p.Port, p.Name)
		case p.Default && hasDefault:
			return invalid("the port %.60q is a second default port; mark only one", p.Name)
		case p.Default:
			s.Port, hasDefault = cmp.Or(s.Port, p.Port), true
		}
		named[p.Name] = true
	}
	return nil
}

// withLocalhost returns a URL such as http://:9000/ with the host localhost, and any other unchanged.
func withLocalhost(address string) string {
	if scheme, rest, ok := strings.Cut(address, "://:"); ok && !strings.Contains(scheme, "/") {
		if u, err := url.Parse(address); err == nil && u.User == nil {
			return scheme + "://localhost:" + rest
		}
	}
	return address
}

// normalizeCheck validates c, and returns a deep copy with all defaults filled in.
func normalizeCheck(c client.HealthCheck) (client.HealthCheck, error) {
	return normalizeScriptedCheck(c, nil)
}

// normalizeScriptedCheck is like normalizeCheck for a check that runs script, unless that is nil.
func normalizeScriptedCheck(c client.HealthCheck, script Script) (client.HealthCheck, error) {
	c.ID = cmp.Or(c.ID, c.Name)
	c.Name = cmp.Or(c.Name, c.ID)
	c.Status, c.Method = cmp.Or(c.Status, client.CheckCritical), strings.ToUpper(c.Method)
	if err := cmp.Or(checkID("check", c.ID, maxCheckID), checkStatus(c.Status)); err != nil {
		return c, err
	}
	c.HTTP, c.TCPUseTLS = withLocalhost(c.HTTP), c.TCPUseTLS && c.TCP != ""
	if c.FailuresBeforeWarning >= c.FailuresBeforeCritical || c.TTL != 0 {
		c.FailuresBeforeWarning = 0 // it has no effect, and so needs no newer format
	}
	if problem := problemOf(&c, script); problem != "" {
		return c, invalid("check %q: %s", c.ID, problem)
	}
	if script != nil {
		c.Timeout = cmp.Or(c.Timeout, defaultScriptTimeout)
	}
	if c.TTL == 0 {
		c.Interval = max(cmp.Or(c.Interval, defaultInterval), minInterval)
		c.Timeout = cmp.Or(c.Timeout, defaultTimeout)
	}
	c.Header = http.Header(c.Header).Clone()
	return c, nil
}

// problemOf returns what is wrong with c, or "". The text omits URLs and header values,
// which may be secret.
func problemOf(c *client.HealthCheck, script Script) string {
	kinds := 0
	for _, set := range []bool{c.TTL != 0, c.HTTP != "", c.TCP != "", c.GRPC != "", script != nil} {
		if set {
			kinds++
		}
	}
	switch {
	case kinds != 1:
		return "set exactly one of a TTL, an HTTP URL, a TCP address and a gRPC address, or args in a service file"
	case c.ID == membershipCheck || c.ID == nodeMaintenanceCheck || strings.HasPrefix(c.ID, serviceMaintenancePrefix):
		return "this ID is reserved"
	case min(c.TTL, c.Interval, c.Timeout, c.DeregisterCriticalAfter) < 0 || min(c.SuccessBeforePassing, c.FailuresBeforeWarning, c.FailuresBeforeCritical) < 0:
		return "durations and counts must not be negative"
	case c.TCP != "":
		if !hasPort(c.TCP) {
			return "the TCP address must be host:port, such as 127.0.0.1:5432"
		}
	case c.GRPC != "":
		if addr, _, _ := strings.Cut(c.GRPC, "/"); !hasPort(addr) {
			return "the gRPC address must be host:port or host:port/SERVICE, such as 127.0.0.1:50051"
		}
	case c.HTTP != "":
		if u, err := url.Parse(c.HTTP); err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" {
			return "the URL must start with http:// or https:// and a host, such as http://127.0.0.1:8080/health"
		}
		// To a server with a line-based protocol, an arbitrary method would be a command.
		if !slices.Contains([]string{"", "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"}, c.Method) {
			return "the HTTP method must be GET, HEAD, POST, PUT, PATCH, DELETE or OPTIONS"
		}
		for name, values := range c.Header {
			if !tokenPattern.MatchString(name) || strings.ContainsAny(strings.Join(values, ""), "\r\n\x00") {
				return fmt.Sprintf("the HTTP header %.60q has an invalid name or value", name)
			}
		}
	}
	return ""
}

func hasPort(addr string) bool {
	_, port, _ := net.SplitHostPort(addr)
	n, err := strconv.ParseUint(port, 10, 16)
	return err == nil && n != 0
}

func checkStatus(s client.CheckStatus) error {
	if s != client.CheckPassing && s != client.CheckWarning && s != client.CheckCritical {
		return invalid("invalid check status %.20q: use passing, warning or critical", s)
	}
	return nil
}

func checkCount(checks []client.HealthCheck) error {
	if len(checks) > maxChecks {
		return fmt.Errorf("%w: a service or a node can have at most %d checks, got %d", client.ErrTooLarge, maxChecks, len(checks))
	}
	return nil
}

// checkSize bounds a definition so that its record always fits in a value.
func (d *definition) checkSize() error {
	if err := checkCount(d.Service.Checks); err != nil {
		return err
	}
	if text, _ := json.Marshal(d.Service); len(text) > maxDefinition { // a Service always marshals
		return fmt.Errorf("%w: the definition is %d bytes as JSON, the limit is %d bytes; shorten its tags, metadata or checks", client.ErrTooLarge, len(text), maxDefinition)
	}
	return nil
}

// withCheck returns a copy of d in which c is added, or replaces the check with its ID.
func (d definition) withCheck(c client.HealthCheck, transient bool) definition {
	at := indexOfCheck(d.Service.Checks, c.ID)
	if at < 0 {
		at = len(d.Service.Checks)
	}
	d = d.withoutCheck(c.ID)
	d.Service.Checks = slices.Insert(d.Service.Checks, at, c)
	if transient {
		d.transientChecks = append(d.transientChecks, c.ID)
	} else if d.transient {
		d.addedChecks = append(d.addedChecks, c.ID)
	}
	return d
}

// withoutCheck returns a copy of d that lacks the check with the given ID.
func (d definition) withoutCheck(id string) definition {
	if d.scripts[id] != nil {
		d.scripts = maps.Clone(d.scripts)
		delete(d.scripts, id)
	}
	d.Service.Checks = slices.DeleteFunc(slices.Clone(d.Service.Checks), func(c client.HealthCheck) bool { return c.ID == id })
	isID := func(other string) bool { return other == id }
	d.transientChecks = slices.DeleteFunc(slices.Clone(d.transientChecks), isID)
	d.addedChecks = slices.DeleteFunc(slices.Clone(d.addedChecks), isID)
	return d
}

// persistent returns the part of d that belongs on disk, or nil if there is none. Of a
// transient definition, that is its additions: the checks and the maintenance that clients
// have added, which apply again when the next run registers the service.
func (d *definition) persistent() *definition {
	if d == nil || d.held || d.transient && len(d.addedChecks) == 0 && !d.Maintenance {
		return nil
	}
	stored := *d
	stored.restored, stored.declared, stored.scripts, stored.addedChecks = false, false, nil, nil
	if d.transient {
		added := filter(d.Service.Checks, func(c *client.HealthCheck) bool { return slices.Contains(d.addedChecks, c.ID) })
		stored.Service, stored.transientChecks = client.Service{ID: d.Service.ID, Name: d.Service.Name, Checks: added}, nil
		return &stored
	}
	for _, id := range d.transientChecks {
		stored = stored.withoutCheck(id)
	}
	if stored.isEmpty() {
		return nil
	}
	return &stored
}

// isEmpty reports whether d is the node's own definition and has nothing to report.
func (d *definition) isEmpty() bool {
	return d.Service.ID == "" && len(d.Service.Checks) == 0 && !d.Maintenance
}

func indexOfCheck(checks []client.HealthCheck, id string) int {
	return slices.IndexFunc(checks, func(c client.HealthCheck) bool { return c.ID == id })
}

func typeOf(c *client.HealthCheck) client.CheckType {
	switch {
	case c.HTTP != "":
		return client.CheckTypeHTTP
	case c.TCP != "":
		return client.CheckTypeTCP
	case c.GRPC != "":
		return client.CheckTypeGRPC
	case c.TTL == 0:
		return client.CheckTypeScript
	}
	return client.CheckTypeTTL
}

// truncate returns valid UTF-8 of at most limit bytes from the start of text. The result
// does not share memory with text.
func truncate(text string, limit int) string {
	return strings.Clone(strings.ToValidUTF8(text[:min(len(text), limit)], ""))
}
