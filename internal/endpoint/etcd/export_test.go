package etcd

// OwnLease is the TTL, in seconds, of the lease that is created for a lock without one.
var OwnLease = defaultLockLeaseTTL
