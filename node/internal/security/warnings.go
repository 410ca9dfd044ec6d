package security

import (
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/node/api"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/trust"
)

const (
	// certWarningPeriod is how long before its certificate expires a node starts to warn.
	certWarningPeriod = 30 * 24 * time.Hour
	// caWarningPeriod is how long before the CA certificate expires nodes start to warn.
	// Having an intermediate CA signed again can take a company months.
	caWarningPeriod = 180 * 24 * time.Hour
)

// Warnings reports expiring certificates, an unfinished CA replacement, an unfinished
// migration from an unsecured cluster, and a shortage of servers. clients is the node's
// API server, or nil if the node has none yet.
func (m *Manager) Warnings(clients *api.Meter) []problem.Problem {
	if m.vault == nil {
		return nil
	}
	own := m.vault.Identity()
	all := caExpiryWarnings(own.Chain(), m.vault.Now())
	// Skip this warning if the certificate expires together with the CA. Renewing it
	// would not help, and the CA has its own warning.
	if expiry := own.Expires; expiry.Sub(m.vault.Now()) < certWarningPeriod && expiry.Before(own.Authority().NotAfter) {
		all = append(all, problem.Problem{
			Code:  problem.Certificate,
			Cause: fmt.Sprintf("the certificate of this node expires on %s, and no server has renewed it", expiry.UTC().Format(time.DateOnly)),
			Fix:   "start a server, or join again with --join TOKEN@HOST",
		})
	}
	all = append(all, m.replacementWarnings()...)
	view := m.cluster.Directory.View()
	members, servers := view.Monitored, 0
	all = append(all, m.readmissionWarnings(members)...)
	if m.opts.Permissive && clients != nil {
		all = append(all, permissiveWarnings(members, clients.UnauthorizedClients(), time.Now())...)
	}
	// SWIM does not report a server that failed before this node started, so use all members. Servers
	// that have left count too: a warning would make "meshkv doctor" fail, which prints a note instead.
	for _, member := range view.All {
		if member.IsServer() {
			servers++
		}
	}
	serverless := servers == 0 && own.Kind == trust.Server // the nodes share the CA file, and were built without the Raft server
	tooFew := len(members) >= RecommendedServers && servers < RecommendedServers
	if view.Synced() && tooFew && !serverless {
		all = append(all, problem.Problem{
			Code:  problem.FewServers,
			Cause: fmt.Sprintf("the cluster has %d of the %d servers needed to survive the loss of one", servers, RecommendedServers),
			Fix:   "add servers with the command that 'meshkv join-token --server' prints",
		})
	}
	return all
}

// caExpiryWarnings warns during the last caWarningPeriod of the CA certificate, or during
// the second half of a shorter lifetime. chain is the result of trust.Identity.Chain.
func caExpiryWarnings(chain []*x509.Certificate, now time.Time) []problem.Problem {
	ca := chain[0]
	if ca.NotAfter.Sub(now) >= min(caWarningPeriod, ca.NotAfter.Sub(ca.NotBefore)/2) {
		return nil
	}
	fix := "replace it with 'meshkv ca rotate --renew'"
	if trust.External(chain) {
		fix = "have your own CA sign the cluster's CA certificate again; see 'meshkv ca extend --help' for the steps"
	}
	return []problem.Problem{{
		Code:  problem.CAExpiry,
		Cause: fmt.Sprintf("the cluster's CA certificate expires on %s, and the certificates of all nodes with it", ca.NotAfter.UTC().Format(time.DateOnly)),
		Fix:   fix,
	}}
}

// replacementWarnings reports the nodes that must enroll again while a compromised CA is
// being replaced. It covers this node and its linked peers.
func (m *Manager) replacementWarnings() []problem.Problem {
	own := trust.HashOf(m.vault.Identity().Authority())
	var ownReplaced, inProgress bool
	m.vault.Trust(func(records *trust.Store) {
		ownReplaced = records.Replaced(own)
		inProgress = slices.ContainsFunc(records.Authorities(), func(a *x509.Certificate) bool { return records.Replaced(trust.HashOf(a)) })
	})
	if m.lockedOut.Load() {
		return []problem.Problem{{
			Code:  problem.CAReplacement,
			Cause: "the cluster's CA was rotated while this node was down, so the other nodes, which are running, reject its certificate",
			Fix:   "stop this agent, and run the command that 'meshkv join-token' prints on a server (add --server for a server); the node keeps its data",
		}}
	}
	if ownReplaced {
		return []problem.Problem{{
			Code:  problem.CAReplacement,
			Cause: "the cluster's CA was replaced",
			Fix:   "restart this node with --join TOKEN@HOST, or it will be locked out. To get the join token, run 'meshkv join-token' on a server that has the new CA",
		}}
	}
	if !inProgress {
		return nil
	}
	var behind []string
	for _, x := range m.allExchanges() {
		if x.peer.Authority != own {
			behind = append(behind, x.peer.Name)
		}
	}
	if len(behind) == 0 {
		return []problem.Problem{{Code: problem.CAReplacement, Cause: "the previous CA is still trusted", Fix: "retire it with 'meshkv ca rotate --finish'"}}
	}
	slices.Sort(behind)
	return []problem.Problem{{
		Code:    problem.CAReplacement,
		Subject: problem.MembersWithOldCA,
		Cause:   "members that 'meshkv ca rotate --finish' would lock out: " + report.List(slices.Compact(behind)),
		Fix:     "restart each with --join TOKEN@HOST",
	}}
}

// readmissionWarnings reports the servers whose version would let a revoked node enroll again.
func (m *Manager) readmissionWarnings(members []*peers.Member) []problem.Problem {
	var old []string
	for _, member := range members {
		if member.IsServer() && member.Alive() && member.Level < protocol.Readmission {
			old = append(old, member.Name)
		}
	}
	exposed := false
	if len(old) > 0 {
		m.vault.Trust(func(store *trust.Store) { exposed = store.TokensPredateRevocation() })
	}
	if !exposed {
		return nil
	}
	return []problem.Problem{{
		Code:  problem.Readmission,
		Cause: fmt.Sprintf("a revoked node can enroll again with its old join token at servers of an older version (%s)", report.List(old)),
		Fix:   "upgrade them, or void all join tokens with 'meshkv join-token --rotate'",
	}}
}

// permissiveWarnings lists the members and clients that would be rejected if this secured
// node were restarted without --insecure. If there are none, it recommends that restart.
func permissiveWarnings(members []*peers.Member, clients []api.UnauthorizedClient, now time.Time) (all []problem.Problem) {
	var unsecured, remote, local []string
	for _, m := range members {
		if !m.Secured && !m.Left() {
			unsecured = append(unsecured, m.Name)
		}
	}
	slices.Sort(unsecured)
	for _, c := range clients {
		text := c.Addr
		if !c.Seen.IsZero() {
			text += fmt.Sprintf(" (%s ago)", now.Sub(c.Seen).Round(time.Second))
		}
		if c.Local {
			local = append(local, text)
		} else {
			remote = append(remote, text)
		}
	}
	add := func(code problem.Code, cause string, names []string, fix string) {
		if len(names) > 0 {
			all = append(all, problem.Problem{Code: code, Cause: cause + ": " + report.List(names), Fix: fix})
		}
	}
	add(problem.PlainMembers, "members without a certificate", unsecured,
		"restart them one at a time with --join TOKEN@HOST --insecure; 'meshkv join-token' prints the join token on a server (add --server for servers)")
	add(problem.PlainClients, "clients without an access token, which this node will reject without --insecure", remote,
		"create one with 'meshkv token NAME --read KEYSPACE --write KEYSPACE'")
	add(problem.LocalClients, "applications on this machine without the permissions they use, which this node will reject without --insecure", local,
		"'meshkv token local --read KEYSPACE --write KEYSPACE' grants them")
	if len(all) == 0 {
		all = append(all, problem.Problem{
			Code:  problem.Permissive,
			Cause: "this node accepts unencrypted connections and clients without credentials",
			Fix:   "restart it without --insecure once no node warns about members or clients",
		})
	}
	return all
}
