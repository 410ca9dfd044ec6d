package etcd

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/node/api"
)

// Stop closes a connection that has sent nothing yet, for which gRPC would otherwise
// wait.
func TestSilentConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		life, end := context.WithCancel(t.Context())
		near, far := net.Pipe()
		defer near.Close()
		begun := time.Now()
		go func() {
			synctest.Wait()
			end()
		}()
		_, _, err := connSniffer{api: api.New(nil, api.Options{}), lifetime: life}.ServerHandshake(far)
		if waited := time.Since(begun); err == nil || waited > 0 {
			t.Errorf("got %v after %v", err, waited)
		}
	})
}
