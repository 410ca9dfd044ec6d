// Package protocol is the table of protocol levels.
//
// Each member announces the level of its version. A node uses a feature only if the members
// concerned have at least the feature's level, so that mixed versions form one cluster.
// Version 0.1 has level 0. The feature level of a strong keyspace is a different number,
// which is replicated with the keyspace; see machine.Raise.
package protocol

// Levels 1 and 2: version 0.2.
const (
	DialBacks       = 1 // a node tests whether a peer can be dialed, and sends the result
	ClusterIDs      = 1 // the handshake carries cluster IDs and the ID of the process
	LargeFrames     = 1 // a link accepts frames above mesh.FirstMaxFrame
	Bridges         = 1 // a node forwards writes even in a small cluster, as links between zones require
	Handoff         = 1 // a replica confirms that it has the data of a node that is leaving
	StrongLimits    = 1 // strong keyspaces accept larger values, and compare before they write
	StrongRemaining = 1 // a Raft leader reports the remaining time of a lease
	Relays          = 2 // a node forwards packets for a member that cannot be dialed
)

// Levels 3 and 4: version 0.3.
const (
	Absences        = 3 // a node publishes when the failed members disappeared
	MirrorChecksums = 3 // a Raft leader publishes checksums for its read-only replicas
	Readmission     = 3 // a server stops a revoked node from enrolling with an older join token
	Floors          = 3 // a recovery or restore sets a lower bound for revisions and fencing tokens
	Annotations     = 4 // replicas understand expiry cells, increments and crdt.FlagHidesOlder
	Programs        = 4 // strong keyspaces can be raised to machine.ProgramLevel
	Services        = 4 // the service catalog; older nodes close the link to a peer that announces it
)

// Level 5: version 0.4.
const (
	Gateways           = 5 // a node opens connections for a partially connected member
	History            = 5 // nodes keep the history of eventual keyspaces
	SealProposals      = 5 // members answer proposals to seal incarnations
	ServiceDefinitions = 5 // a node may store service definitions in format 2
	WireGuard          = 5 // a host of the container network supports WireGuard
)

// Level 6: version 0.5.
const (
	ConsulPrefixes  = 6 // eventual keyspaces serve Consul's keys; strong keyspaces can be raised to machine.FenceLevel
	DirectServers   = 6 // a server that has relays publishes the servers that it reaches without one
	Disposables     = 6 // a node removes the disposable members that have failed
	Erasures        = 6 // a node erases past values, and keeps copies of removed keyspaces
	HistoryHandover = 6 // nodes copy history to new keepers, and keep that of strong keyspaces on disk
	ServicePorts    = 6 // a node may store service definitions in format 3
	StopNotices     = 6 // a node that stops announces it on its links
)

// Level 7: version 0.6.
const (
	RestoreMarks     = 7 // the keepers of a history understand the mark of a restore in a write's author
	RemovedHandover  = 7 // nodes take the files of removed keyspaces from a node that leaves
	RenewedMarks     = 7 // repairs know program.RenewedMark
	SplitFloors      = 7 // servers raise a floor above that of another placement table
	NetSurveys       = 7 // a host of the container network answers surveys, and supports internal networks
	CounterRepairs   = 7 // replicas read the checkpoints and the reverted adds of a counter
	RetainedSettings = 7 // a removal leaves the settings of a restorable keyspace in the registry
	SuppliedSecrets  = 7 // a node accepts a supplied secret as a bearer token or password
	SharedNames      = 7 // a server grants shared host names in a renewal
	InheritedFences  = 7 // a restore does not count the fences of a new keyspace as keys
)

// versions holds the first version that supports each level.
var versions = [...]string{"0.1", "0.2", "0.2", "0.3", "0.3", "0.4", "0.5", "0.6"}

// Latest is the level of this version.
const Latest = len(versions) - 1

// Version returns the first version of meshkv that supports level, which must be at most
// [Latest].
func Version(level int) string { return versions[level] }
