package api

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/node/strong"
)

// newClusterBeforeUpgrade is like newStrongCluster, but the keyspace cannot enable TTLs without
// sessions. Its session IDs are then small numbers that a test can predict.
func newClusterBeforeUpgrade(t *testing.T) *strongCluster {
	b := newStrongCluster(t)
	b.s.SetLevel(strong.ProgramProtocol - 1)
	return b
}

func TestShortAndLongTTLsOverHTTP(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, addr := start(t, newStrongCluster(t), Options{})
		run(t, addr, []step{
			{"POST", "/v1/session/s", `{"ttl":"720h"}`, 200, `"ttl":"720h0m0s"`},
			{"PUT", "/v1/kv/s/long?ttl=720h", "1", 200, `"version":"2"`},
			{"POST", "/v1/txn/s", `{"then":[{"get":{"key":"long"}}]}`, 200, `"expires":"2000-01-31T`},
			{"PUT", "/v1/kv/s/short?request-id=r&ttl=500ms", "1", 200, `"version":"3"`},
		})
		time.Sleep(time.Second)
		run(t, addr, []step{
			{"PUT", "/v1/kv/s/short?request-id=r&ttl=500ms", "1", 200, `"version":"3"`},
			{"GET", "/v1/kv/s/short", "", 404, ""},
		})
	})
}
