package redis

import "github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"

var errBehindNoQuorum = &rediscmd.Error{Code: "CLUSTERDOWN", Text: "no quorum: not applied: an earlier command of the pipeline found no leader with a majority"}

// An outage records that a command has found no quorum in a strong keyspace. The commands
// that the connection had received by then fail without being sent, because each of them
// would wait just as long. Later commands are executed normally.
type outage struct {
	keyspace string
	detected bool // the current command has found no quorum
	queued   int  // remaining bytes of the input that had arrived by the time of the failure
	covered  bool // the current command starts within that input
}

// advance moves on to the next command, which takes size bytes of input.
func (o *outage) advance(size int) {
	o.detected, o.covered = false, o.queued > 0
	o.queued = max(o.queued-size, 0)
}

// rejects reports whether the current command must fail if it needs the keyspace's quorum.
func (o *outage) rejects(keyspace string) bool { return o.covered && o.keyspace == keyspace }

// mayWait reports whether the named command may wait for a quorum or for acknowledgements.
// strong is the mode of the selected keyspace.
func (c *conn) mayWait(name []byte, strong bool) bool {
	switch cmd := c.server.lookup(name); {
	case cmd == nil:
		return false
	case c.txn != nil: // other commands are only queued
		return strong && cmd.name == "exec"
	case cmd.name == "wait", cmd.name == "flushall":
		return true
	default:
		return strong && cmd.usesData()
	}
}

// dispatchWaiting is like dispatch for a command that may wait. The command is followed by
// rest bytes in c.in.
func (c *conn) dispatchWaiting(args [][]byte, rest int) {
	if c.authenticated { // buffer no input for unauthenticated clients
		c.input.beginWait()
		defer c.input.endWait()
	}
	if c.dispatch(args); c.outage.detected {
		c.outage.queued = rest + c.input.pending()
	}
}
