package etcd

// OwnLease is the TTL, in seconds, of the lease that a lock without one gets.
var OwnLease = ownLease
