package consul

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

// Limits and defaults of Consul sessions.
const (
	minSessionTTL, maxSessionTTL   = client.MinSessionTTL / 2, 24 * time.Hour
	defaultLockDelay, maxLockDelay = 15 * time.Second, time.Minute
	maxSessionName                 = 512 // bytes
)

// sessionIDPrefix is the constant half of a Consul session ID. The other half is the ID
// of the lease session.
const sessionIDPrefix = "00000000-0000-0000-"

func formatSessionID(id client.SessionID) string {
	return fmt.Sprintf("%s%04x-%012x", sessionIDPrefix, uint64(id)>>48, uint64(id)&(1<<48-1))
}

// parseSessionID returns false for an ID that formatSessionID cannot have produced.
func parseSessionID(uuid string) (client.SessionID, bool) {
	n, err := strconv.ParseUint(strings.ReplaceAll(strings.TrimPrefix(uuid, sessionIDPrefix), "-", ""), 16, 64)
	if id := client.SessionID(n); err == nil && id != 0 && strings.EqualFold(formatSessionID(id), uuid) {
		return id, true
	}
	return 0, false
}

// A sessionInfo holds the properties of a Consul session that a lease session lacks. It
// is stored as JSON in client.SessionSpec.Info.
type sessionInfo struct {
	Name string `json:"name,omitempty"`
	Node string `json:"node"`
	TTL  string `json:"ttl,omitempty"` // as the client wrote it; empty if the session has no TTL
	// NodeCheck is true if the session has the check serfHealth.
	NodeCheck bool `json:"node_check,omitempty"`
	// Bound is true if the session was created with Options.NodeTimeout. Its lease then has that
	// TTL, and the agent renews it. If the session has a TTL of its own, its client renews a second
	// lease, TTLLease, at any agent, and the session ends with either lease.
	Bound    bool   `json:"bound,omitempty"`
	TTLLease uint64 `json:"ttl_lease,omitempty"`
	// Hidden marks such a second lease, which is no Consul session.
	Hidden bool `json:"hidden,omitempty"`
}

// sessionInfoOf returns the zero value for a session that no Consul client created.
func sessionInfoOf(spec client.SessionSpec) (info sessionInfo) {
	if json.Unmarshal([]byte(spec.Info), &info) != nil {
		return sessionInfo{}
	}
	return info
}

// keptAlive reports whether the session depends on keep-alives from the agent info.Node.
func (info sessionInfo) keptAlive() bool { return info.Bound || info.TTL == "" && info.NodeCheck }

func (info sessionInfo) encode() string {
	text, _ := json.Marshal(info) // a sessionInfo always marshals
	return string(text)
}

// A sessionRequest is the body of session/create.
type sessionRequest struct {
	name, node, behavior, ttl string
	lockDelay                 *duration
	checks, nodeChecks        []string // nil if absent
}

// UnmarshalJSON implements json.Unmarshaler.
func (s *sessionRequest) UnmarshalJSON(object []byte) error {
	return fields{
		"name": &s.name, "node": &s.node, "behavior": &s.behavior, "ttl": &s.ttl, "lockdelay": &s.lockDelay,
		"checks": &s.checks, "nodechecks": &s.nodeChecks, "servicechecks": unsupported(useSessionTTL),
	}.decode(object)
}

const useSessionTTL = "a session cannot depend on a health check; give it a TTL, and stop renewing it when the service fails"

// grant returns the call that creates the session at the named agent.
func (s *sessionRequest) grant(agent string) (*client.StrongCall, sessionInfo, error) {
	checks := slices.Concat(s.checks, s.nodeChecks)
	info := sessionInfo{Name: s.name, Node: cmp.Or(s.node, agent), NodeCheck: len(checks) > 0 || s.checks == nil && s.nodeChecks == nil}
	ttl, err := time.ParseDuration(cmp.Or(s.ttl, "0s"))
	if ttl != 0 {
		info.TTL = s.ttl
	}
	switch {
	case err != nil:
		err = badRequestf(`invalid TTL %.40q: use a duration such as "15s"`, s.ttl)
	case ttl != 0 && (ttl < minSessionTTL || ttl > maxSessionTTL): // Patroni matches the status and the first three words
		err = statusErrorf(http.StatusInternalServerError, "Invalid Session TTL %.40q: it must be from %s to %s", s.ttl, minSessionTTL, maxSessionTTL)
	case s.behavior != "" && s.behavior != "release" && s.behavior != "delete":
		err = badRequestf("invalid Behavior %.40q: use release or delete", s.behavior)
	case len(s.name) > maxSessionName || len(s.node) > maxSessionName:
		err = badRequestf("the session's Name and Node must each be at most %d bytes", maxSessionName)
	case slices.ContainsFunc(checks, func(id string) bool { return id != membershipCheckID }):
		err = badRequestf("meshkv supports only the session check %s: %s", membershipCheckID, useSessionTTL)
	case info.keptAlive() && info.Node != agent:
		err = badRequestf("a session without a TTL ends with its agent, so it must be created at the agent %.80q; send the request there, or set a TTL", info.Node)
	}
	if err != nil {
		return nil, info, err
	}

	lease := client.MaxLeaseTTL // without a TTL or a check, only destroy ends a session
	if ttl != 0 {
		lease = 2 * ttl // clients rely on Consul's grace period, and send half of what they need
	} else if info.keptAlive() {
		lease = keptSessionTTL
	}
	return &client.StrongCall{
		Kind: client.CallGrant, TTL: lease.Milliseconds(),
		Spec: client.SessionSpec{Release: s.behavior != "delete", LockDelay: s.delay().Milliseconds(), Info: info.encode()},
	}, info, nil
}

// delay returns the session's lock delay.
func (s *sessionRequest) delay() time.Duration {
	if s.lockDelay == nil {
		return defaultLockDelay
	}
	delay := max(time.Duration(*s.lockDelay), 0)
	if delay < 1000 { // Consul reads a small number as seconds
		delay *= time.Second
	}
	return min(delay, maxLockDelay)
}

// A sessionJSON is a session in Consul's JSON.
type sessionJSON struct {
	ID, Name, Node           string
	LockDelay                time.Duration
	Behavior, TTL            string
	Checks, NodeChecks       []string
	CreateIndex, ModifyIndex uint64
}

// sessionJSONOf converts the reply to a client.CallSession. Creating a session does not
// produce a revision, so the session's ID, which also only increases, serves as its index.
func sessionJSONOf(s client.StrongReply) sessionJSON {
	info := sessionInfoOf(s.Spec)
	out := sessionJSON{
		ID: formatSessionID(s.Session), Name: info.Name, Node: info.Node, TTL: info.TTL, Behavior: "delete",
		LockDelay: time.Duration(s.Spec.LockDelay) * time.Millisecond, Checks: []string{},
		CreateIndex: uint64(s.Session), ModifyIndex: uint64(s.Session),
	}
	if s.Spec.Release {
		out.Behavior = "release"
	}
	if info.NodeCheck {
		out.Checks = []string{membershipCheckID}
	}
	out.NodeChecks = out.Checks
	return out
}
