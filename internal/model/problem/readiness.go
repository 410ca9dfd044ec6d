package problem

import "strings"

// WhyNotReady joins the reasons from the status of a node that is not ready. A node withholds
// them from a client without admin permission, and the result then says so.
func WhyNotReady(reasons []string) string {
	if len(reasons) == 0 {
		return "the reasons are visible only with admin permission on all keyspaces (*)"
	}
	return strings.Join(reasons, "; ")
}
