package problem

// A Code identifies a kind of problem. Codes are a stable interface, and
// docs/reference/warnings.md lists them.
type Code string

// Problems of the network between nodes.
const (
	Gone          Code = "gone"           // a member answers none of the nodes that doctor reached
	Minority      Code = "minority"       // this node reaches no majority of the members, and may be cut off
	FailedMembers Code = "failed_members" // the failed members nearly fill the record of their times of failure
	RestartRate   Code = "restart_rate"   // nodes restart nearly as fast as their incarnations can be sealed and retired
	Firewall      Code = "firewall"       // traffic between two nodes is blocked
	Member        Code = "member"         // this node cannot reach the member in Subject
	NotReached    Code = "not_reached"    // other nodes cannot reach this node
	NoUDP         Code = "no_udp"         // only TCP passes to some members
	MTU           Code = "mtu"            // the network drops large packets
	Address       Code = "address"        // a member advertises an unreachable address
	OwnAddress    Code = "own_address"    // this node advertises a loopback address
	AddressLost   Code = "address_lost"   // this machine no longer has the advertised address
	Seed          Code = "seed"           // the seed in Subject is unreachable
	NameConflict  Code = "name_conflict"  // a second node has this node's name
)

// Problems of servers and Raft groups.
const (
	Majority         Code = "majority"           // a group has lost its quorum or has no leader
	Voter            Code = "voter"              // a voter is missing or behind
	VoterChange      Code = "voter_change"       // a membership change is in progress
	FewVoters        Code = "few_voters"         // a group has fewer voters than configured, although servers are available
	Zone             Code = "zone"               // the loss of one zone would stop a group
	HealthUnknown    Code = "health_unknown"     // the state of the groups could not be determined
	FewServers       Code = "few_servers"        // the cluster cannot survive the loss of a server
	Healing          Code = "healing"            // a group has lost its quorum, and this server waits before it recovers the group
	Bootstrap        Code = "bootstrap"          // this server cannot create or join the placement table
	NoPlacementTable Code = "no_placement_table" // this server has found no placement table to join
	SecondTable      Code = "second_table"       // the server in Subject has a second placement table
	SecondCluster    Code = "second_cluster"     // this server has probably created a second cluster
	RaftStalled      Code = "raft_stalled"       // a write to a Raft log does not complete
	WritesLost       Code = "writes_lost"        // a leader has overwritten committed entries of the Raft group in Subject
	ReplicaDamaged   Code = "replica_damaged"    // the files of the strong keyspace in Subject are damaged
)

// Problems of machines.
const (
	Clock              Code = "clock"               // a clock is wrong
	DiskFull           Code = "disk_full"           // free disk space is below the reserve
	DiskSlow           Code = "disk_slow"           // writes take too long to reach the disk
	DiskUnwritable     Code = "disk_unwritable"     // the data directory cannot be written
	StoreDamaged       Code = "store_damaged"       // the data directory keeps the files of a damaged store, in the directory in Subject
	ServiceDamaged     Code = "service_damaged"     // the file in Subject, which held a registered service, is damaged
	ConsulBridge       Code = "consul_bridge"       // the bridge to the Consul agent on this host has failed at the task in Subject
	MaintenanceUnsaved Code = "maintenance_unsaved" // the node in Subject has no disk space to store a change of maintenance
	Files              Code = "files"               // file descriptors are running out
	Connections        Code = "connections"         // the connection limit in Subject is nearly reached
	Neighbors          Code = "neighbors"           // the kernel's neighbor (ARP) table is too small for the members
	Memory             Code = "memory"              // memory is running out
	NotReady           Code = "not_ready"           // a node that has been running for a while is not ready
	Version            Code = "version"             // members run different versions
	ReplicaBehind      Code = "replica_behind"      // a node's replicas lack writes, because its disk stores none
	Setting            Code = "setting"             // agents disagree on the setting in Subject
	PushFailed         Code = "push_failed"         // hosts have failed to apply a push of the directory in Subject
)

// Problems of a secured cluster.
const (
	Certificate   Code = "certificate"    // this node's certificate expires soon
	CAExpiry      Code = "ca_expiry"      // the CA certificate expires soon
	CAReplacement Code = "ca_replacement" // the replacement of the CA is unfinished
	Readmission   Code = "readmission"    // older servers would let a revoked node enroll again
	Permissive    Code = "permissive"     // this node still runs with --insecure
	PlainMembers  Code = "plain_members"  // members have no certificate
	PlainClients  Code = "plain_clients"  // remote clients have no access token
	LocalClients  Code = "local_clients"  // local clients lack permissions that they use
	DNSDenied     Code = "dns_denied"     // DNS lacks the permission to read any service
)

// Problems of the keyspace in Subject.
const (
	Keyspace       Code = "keyspace"        // any of the problems below, reported by an older node
	InitialSync    Code = "initial_sync"    // the initial sync has no source
	WritesAhead    Code = "writes_ahead"    // writes came from a clock that is ahead
	MassDeletion   Code = "mass_deletion"   // a large deletion awaits confirmation
	ValueMissing   Code = "value_missing"   // a value has disappeared from memory
	HashesRepaired Code = "hashes_repaired" // Merkle tree hashes did not match the data
	Schema         Code = "schema"          // the schema cannot be read
	Diverged       Code = "diverged"        // replicas differ although they have seen the same writes
	SealingStalled Code = "sealing_stalled" // the version vector grows, because closed incarnations are not sealed
	Shadowed       Code = "shadowed"        // a strong keyspace hides eventual data of the same name
)

// Problems of the container network.
const (
	NetDaemon    Code = "net-daemon"    // the daemon is stopped, or one of its tasks fails
	NetHost      Code = "net-host"      // a host is down or gone
	NetVXLAN     Code = "net-vxlan"     // the tunnel to a live host carries nothing
	NetWireGuard Code = "net-wireguard" // no WireGuard path to a live host works, or its key is not accepted
	NetMTU       Code = "net-mtu"       // the tunnel carries only small packets
	NetForward   Code = "net-forward"   // a host does not forward to its containers
	NetRoute     Code = "net-route"     // a routing rule or an overlapping route keeps packets out of the tunnel
	NetLoss      Code = "net-loss"      // the path to a host loses packets
	NetClone     Code = "net-clone"     // two machines have one host's identity, or the cluster has refused its agent
	NetUnknown   Code = "net-unknown"   // a host does not answer, and the evidence fits no known cause
	NetDNS       Code = "net-dns"       // containers do not reach the resolver, or get other answers
)

// Codes that say nothing about the condition itself.
const (
	Unchecked Code = "unchecked" // doctor could not examine something
	More      Code = "more"      // the list of problems was truncated
	Warning   Code = "warning"   // an older node did not classify its warning
)
