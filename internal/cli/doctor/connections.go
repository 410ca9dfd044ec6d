package doctor

import (
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/client"
)

// DescribeConnections returns up to two lines that name the live nodes whose traffic
// passes through other members, and those members. Such nodes are not a problem, but
// they depend on the members that carry their traffic.
func (e *Survey) DescribeConnections() (lines []string) {
	for _, kind := range []struct {
		connection client.MemberConnection
		format     string
	}{
		{client.ConnectionGateway, "reach only some members: %s, through %s"},
		{client.ConnectionRelay, "accept no connections: %s, reached through %s"},
	} {
		var names, via []string
		for _, n := range e.Nodes {
			if n.Connection == kind.connection && n.Status != client.MemberFailed {
				names, via = append(names, n.Name), append(via, n.Via...)
			}
		}
		if len(names) > 0 {
			slices.Sort(via)
			lines = append(lines, "nodes that "+fmt.Sprintf(kind.format, formatNames(names), formatNames(slices.Compact(via))))
		}
	}
	return lines
}
