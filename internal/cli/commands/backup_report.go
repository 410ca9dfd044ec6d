package commands

import (
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/format/display"
)

func (a *app) printReport(w io.Writer, r *backup.Report) error {
	switch a.output {
	case formatJSON:
		r.Keyspaces = append([]backup.KeyspaceReport{}, r.Keyspaces...)
		return display.WriteJSON(w, r)
	case formatRaw:
		_, err := fmt.Fprintln(w, r.Keys)
		return err
	}
	would := ""
	if r.DryRun {
		would = "would be "
	}
	var text strings.Builder
	for _, k := range r.Keyspaces {
		fmt.Fprintf(&text, "%s (%s): %s\n", k.Name, k.Mode, keyspaceLine(&k, would))
	}
	for _, m := range r.Missing {
		fmt.Fprintf(&text, "%s: MISSING: %s\n", display.Printable(m.Name), strconv.Quote(m.Reason))
	}
	if text.Len() == 0 {
		text.WriteString("there are no keyspaces\n")
	}
	if r.SecurityRecords > 0 {
		fmt.Fprintf(&text, "security records: %d saved\n", r.SecurityRecords)
	}
	if r.Security != nil {
		fmt.Fprintf(&text, "security records: %s\n", securityLine(r.Security, would))
	}
	_, err := io.WriteString(w, text.String())
	return err
}

// keyspaceLine summarizes the backup or restore of one keyspace. The argument would is
// a prefix for each verb: "would be " in a dry run (as in "would be saved"), and empty
// otherwise.
func keyspaceLine(k *backup.KeyspaceReport, would string) string {
	text := fmt.Sprintf("%s %ssaved", display.Keys(k.Keys), would)
	if k.SizeUnknown {
		text = "all keys " + would + "saved; this node has no replica to count them"
	}
	switch k.State {
	case backup.StateNew:
		text = fmt.Sprintf("%screated, %s %[1]sput", would, display.Keys(k.Put))
	case backup.StateEmpty, backup.StateOccupied:
		text = fmt.Sprintf("%s %sput", display.Keys(k.Put), would)
	}
	var also []string
	for _, count := range []struct {
		n         int
		one, many string
	}{
		{k.Deleted, "deleted", "deleted"},
		{k.Equal, "equal", "equal"},
		{k.Kept, "left unchanged", "left unchanged"},
		{k.Expired, "expired value skipped", "expired values skipped"},
		{k.Bound, "value skipped that is bound to a node or session", "values skipped that are bound to a node or session"},
		{k.Pools, "pool", "pools"},
		{k.Blocks, "block", "blocks"},
		{k.BlocksInUse, "block NOT restored because it is already allocated, or outside the pool", "blocks NOT restored because they are already allocated, or outside the pool"},
	} {
		if count.n == 1 {
			also = append(also, "1 "+count.one)
		} else if count.n > 1 {
			also = append(also, display.Thousands(count.n)+" "+count.many)
		}
	}
	if k.Floor > 0 {
		also = append(also, fmt.Sprintf("revisions and fencing tokens continue above %d", k.Floor))
	}
	if k.PoolsUnknown {
		also = append(also, "WITHOUT pools, which need a running server of version 0.3 or later")
	}
	if k.Stale {
		also = append(also, "STALE: saved without a quorum, and may lack acknowledged writes")
	}
	return strings.Join(append([]string{text}, also...), ", ")
}

// securityLine summarizes the restore of the security records, which are the clients'
// permissions and the list of revoked nodes.
func securityLine(s *client.RestoredSecurity, would string) string {
	if !s.Secured {
		return "not restored, because this cluster is not secured"
	}
	text := fmt.Sprintf("%s and %s %srestored", display.Plural(s.Clients, "client"), display.Plural(s.RevokedNodes, "node revocation"), would)
	if s.JoinTokensVoided {
		text += "; join tokens were rotated, so create new ones with 'meshkv join-token'"
	}
	// OtherCA means that the backup was taken under a different CA, so restored clients
	// need new access tokens. Warn only if clients were actually restored: a cluster that
	// has replaced a stolen CA after the backup also sees OtherCA, but it still has its clients.
	if s.OtherCA && s.Clients > 0 {
		text += "; the backup is from another CA, so the restored clients need new access tokens ('meshkv token NAME')"
	}
	if len(s.SkippedMembers) > 0 {
		text += "; not revoked, because they are running in this cluster: " + display.Printable(strings.Join(s.SkippedMembers, ", "))
	}
	return text
}
