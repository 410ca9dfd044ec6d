package redis

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
	"github.com/meshkv/meshkv/internal/model/op"
)

// A lastWrite records where a connection wrote last, for WAIT.
type lastWrite struct {
	keyspace string // empty before the first write
	key      []byte // empty if the command named no key
}

// waitCommand implements WAIT numreplicas timeout. It replies with the number of other replicas
// that are known to have the connection's writes to the keyspace that it wrote last.
func waitCommand(c *conn, args [][]byte) {
	want, wantErr := rediscmd.ParseInteger(args[1])
	ms, msErr := rediscmd.ParseInteger(args[2])
	switch {
	case wantErr != nil:
		c.replyErr(wantErr)
		return
	case msErr != nil:
		c.out.fail("ERR", "timeout is not an integer or out of range")
		return
	case ms < 0:
		c.out.fail("ERR", "timeout is negative")
		return
	}
	if err := c.api.RequireAnyPermission(); err != nil {
		c.replyErr(err)
		return
	}
	keyspace, timeout := c.written.keyspace, c.server.opts.Timeout
	if keyspace == "" {
		keyspace = c.keyspace
	}
	if ms > 0 && ms < timeout.Milliseconds() {
		timeout = time.Duration(ms) * time.Millisecond
	}
	if c.api.IsStrong(keyspace) {
		c.replyCount(c.committedReplicas(keyspace))
		return
	}
	c.replyCount(c.awaitReplicas(keyspace, want, timeout))
}

// committedReplicas returns how many voters besides the leader have every acknowledged
// write of a strong keyspace. Raft guarantees a majority, and reports no more.
func (c *conn) committedReplicas(keyspace string) (int, error) {
	r, err := c.server.api.Call(c.context(), &client.Call{Op: client.OpStrongInfo, Keyspace: keyspace})
	if isAbsent(err) { // declared, but not used yet
		return 0, nil
	}
	info, _ := r.Document.(client.StrongInfo)
	voters := 0
	for _, v := range info.Voters {
		voters += b2i(v.Role == "voter")
	}
	return voters / 2, err
}

// awaitReplicas waits until want other replicas of an eventual keyspace, or all of them,
// have this node's writes, and returns how many have them.
func (c *conn) awaitReplicas(keyspace string, want int64, timeout time.Duration) (int, error) {
	r, err := c.server.api.Call(c.context(), &client.Call{Op: client.OpInfo, Keyspace: keyspace})
	if isAbsent(err) {
		return 0, nil
	}
	info, _ := r.Document.(client.KeyspaceInfo)
	others := max(len(info.Members)-1, 0)
	if err != nil || c.written.keyspace == "" {
		return others, err
	}
	n := int(min(max(want, 0), int64(others)))
	if n == 0 {
		return 0, nil
	}
	// A replica acknowledges a write only once it has all earlier writes of the same
	// node, and a write without effect waits for those. So deleting a key that does not
	// exist is a barrier. It extends the key that the client wrote, so that the client's
	// permissions cover it.
	suffix := "\x00" + rand.Text()
	key := string(c.written.key[:min(len(c.written.key), client.MaxKey-len(suffix))]) + suffix
	if _, err := c.server.api.Call(op.NonBlocking, &client.Call{Op: client.OpGet, Keyspace: keyspace, Key: key}); err == op.ErrWouldBlock {
		return 0, errorf("WAIT needs a synced replica of %s at this node, because forwarded writes may have gone to different replicas. Connect to a node that replicates the keyspace", keyspace)
	}
	ctx, cancel := context.WithTimeout(c.calls, timeout)
	defer cancel()
	_, err = c.api.Call(ctx, &client.Call{Op: client.OpDelete, Keyspace: keyspace, Key: key, Delete: &client.DeleteOptions{Acks: client.AckPolicy(n + 1)}})
	if short, ok := errors.AsType[*client.WriteConcernError](err); ok {
		return short.Acked - 1, nil
	}
	return n, err
}
