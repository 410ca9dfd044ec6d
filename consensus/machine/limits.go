package machine

import "github.com/meshkv/meshkv/internal/model/program"

// Limits. All replicas must enforce the same limits, so they are not configurable.
const (
	// MaxKey is the maximum length of a key, lock name or pool name, in bytes.
	MaxKey = 1024
	// MaxLongKey is the maximum length of a key from ProgramLevel on, in bytes.
	MaxLongKey = program.MaxKey
	// MaxValue is the maximum length of a value, in bytes. Keyspaces at feature level 0
	// have a lower limit; see Raise.
	MaxValue = 3 << 19
	// MaxCommand is the maximum size of an encoded command, in bytes. It fits one value
	// of MaxValue plus overhead.
	MaxCommand = MaxValue + 64<<10
	// MaxTxnOps is the maximum number of compares and operations in a transaction,
	// including nested transactions.
	MaxTxnOps = 4096
	// MaxTxnDepth is the maximum nesting depth of transactions. A flat transaction has
	// depth 1.
	MaxTxnDepth = 4
	// MaxResult is the maximum size of the entries that one transaction returns, in
	// bytes.
	MaxResult = 4 << 20
	// MaxVisited is the maximum number of entries that one transaction's reads and
	// compares may scan.
	MaxVisited = 1 << 20
	// DefaultQuota is a new keyspace's limit for live data and history, in bytes.
	DefaultQuota = 2 << 30
	// MinTTL and MaxTTL bound the TTL of a lease, in milliseconds.
	MinTTL, MaxTTL = 1000, 24 * 3600 * 1000
	// MaxLongTTL replaces MaxTTL for leases from ProgramLevel on. It is etcd's limit.
	MaxLongTTL = 9_000_000_000 * 1000
	// MaxLeaseInfo is the maximum length of LeaseOptions.Info, in bytes.
	MaxLeaseInfo = 4096
	// MaxExpiredKeys is the maximum number of expired keys that one command deletes.
	MaxExpiredKeys = 4096
	// MaxExpired is the maximum number of leases in one Expire or Checkpoint.
	MaxExpired = 1024
	// MaxWaiters is the maximum length of a lock's queue.
	MaxWaiters = 16384
	// MaxLabel is the maximum length of an allocation's label, in bytes.
	MaxLabel = 1024
	// MaxClientID is the maximum length of Request.Client, in bytes.
	MaxClientID = 64
	// RequestWindow is the number of results retained per client for deduplication.
	RequestWindow = 128
	// MaxClients is the number of clients whose results are retained for deduplication.
	MaxClients = 8192
	// MaxRecorded is the maximum total size of the results retained for deduplication,
	// in bytes. Keyspaces at feature level 0 have a lower limit; see Raise.
	MaxRecorded = 64 << 20
)

// The fixed cost that each object counts against the quota, in bytes, in addition to
// its keys and values. These approximate its memory overhead.
const (
	entryCost      = 128
	changeCost     = 80
	leaseCost      = 64
	claimCost      = 256
	poolCost       = 128
	allocationCost = 192
)
