// Package overlay is an example: the control plane of a small VXLAN overlay network,
// built on meshkv. The command overlay-lab runs it in network namespaces.
//
// Each host runs an [Agent]. The agent leases a /24 from the strong keyspace "ipam"
// ([IPAM]); the lease has a fencing token and lasts as long as the host's session. The
// agent publishes the host in the eventual keyspace "nodes" and its containers in
// "endpoints". Those records are ephemeral, so they disappear everywhere when the host
// fails. A record for an address that the host does not own in "ipam" is ignored.
//
// Every agent watches all three keyspaces, computes the entries that its kernel should
// have ([Desired]), and programs the difference ([Diff]). Each remote endpoint needs
// one forwarding entry (MAC → VTEP) and one neighbor entry (IP → MAC). The kernel
// neither learns from packets nor floods them. Because the kernel can drift from a
// correct database (moby #49908), the agent also rereads its tables periodically and
// repairs them.
//
// The logic in record.go, claim.go, view.go and tables.go does no I/O. The example
// shares the code that computes, compares and programs the tables with "meshkv net".
package overlay
