package api

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/meshkv/meshkv/client"
)

// maxAuditDetail bounds the detail of one line of the audit log, in bytes.
const maxAuditDetail = 1024

var (
	// auditName matches the names of nodes and clients.
	auditName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._/-]{0,62}$`)
	// tokenText matches an access token or a join token that was pasted in the wrong place.
	tokenText = regexp.MustCompile(`mkv[tjs]_[a-z2-7]*`)
)

// auditSubject returns the subject of a call for the audit log: the node or client that
// an administrative call affects, or the step of a CA rotation. It returns "" for calls
// on keys, because the audit log must never contain a key.
func auditSubject(c *client.Call) string {
	const firstAdministrative = client.OpCreateKeyspace
	if c.Op != client.OpForceLeave && c.Op < firstAdministrative || !auditName.MatchString(c.Key) || tokenText.MatchString(c.Key) {
		return ""
	}
	return c.Key
}

// auditDetail describes the permissions that a call asks for, and the options that change its effect.
func auditDetail(c *client.Call) string {
	var parts []string
	add := func(given bool, format string, args ...any) {
		if given {
			parts = append(parts, fmt.Sprintf(format, args...))
		}
	}
	if a := c.Access; a != nil {
		add(len(a.Read) > 0, "read=%s", strings.Join(a.Read, ","))
		add(len(a.Write) > 0, "write=%s", strings.Join(a.Write, ","))
		add(len(a.Admin) > 0, "admin=%s", strings.Join(a.Admin, ","))
		add(a.Only, "only")
		add(a.Token, "token")
		add(a.Secret != "", "supplied-secret")
		add(a.Undo, "undo")
		add(a.Valid > 0, "valid=%v", a.Valid)
	}
	if j := c.Join; j != nil {
		add(j.Server, "server")
		add(j.Valid > 0, "valid=%v", j.Valid)
		add(j.Valid == 0, "valid=forever")
		add(j.Rotate, "rotate")
		add(len(j.Names) > 0, "names=%s", strings.Join(j.Names, ","))
	}
	if r := c.Recover; r != nil {
		add(r.DryRun, "dry-run")
		add(r.Force, "force")
		add(r.Floor > 0, "floor=%d", r.Floor)
	}
	if e := c.Epoch; e != nil {
		add(e.DryRun, "dry-run")
		add(e.Floor > 0, "floor=%d", e.Floor)
	}
	if c.Op == client.OpSetVoters && c.Spec != nil {
		add(true, "voters=%d", c.Spec.Voters)
	}
	add(c.Op == client.OpMoveConsulPrefix, "keys=%.400q", c.Key)
	if c.Settings != nil && c.Settings.History != nil {
		add(true, "history=%q", *c.Settings.History)
	}
	add(c.Security != nil && c.Security.DryRun, "dry-run")
	add(c.Revoke != nil && c.Revoke.Force, "force")
	detail := tokenText.ReplaceAllString(strings.Join(parts, " "), "[redacted]")
	if len(detail) > maxAuditDetail {
		detail = detail[:maxAuditDetail] + "..."
	}
	return detail
}
