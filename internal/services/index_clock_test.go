package services

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/knowledge"
)

func (m mapKeyspace) Update(_ context.Context, puts []client.Change, _ *client.UpdateOptions) (v client.Version, _ error) {
	for _, c := range puts {
		m.values[c.Key] = c.Value
	}
	return v, nil
}

func TestFirstIndexOfANode(t *testing.T) {
	const peer, own = `{"node":"b","service":{"name":"mq","id":"mq"},"changed":%d}`, "mq/a/mq"
	for name, c := range map[string]struct {
		key, value string // what the initial sync delivers; without a key, it never ends
		want       func(now uint64) uint64
	}{
		"a peer's clock is ahead":    {"mq/b/mq", fmt.Sprintf(peer, int64(9e13)), func(uint64) uint64 { return 9e13 + 1 }},
		"a peer's index is absurd":   {"mq/b/mq", fmt.Sprintf(peer, uint64(1<<64-1)), func(uint64) uint64 { return maxSeenIndex + 1 }},
		"the node has lost its disk": {own, `{"node":"a","service":{"name":"mq","id":"mq"},"created":7}`, func(uint64) uint64 { return 7 }},
		"the record is from 0.4":     {own, `{"node":"a","service":{"name":"mq","id":"mq"}}`, func(uint64) uint64 { return 1 }},
		"no replica is reachable":    {"", "", func(now uint64) uint64 { return now }},
	} {
		synctest.Test(t, func(t *testing.T) {
			catalog, _ := openCatalog(t, "")
			r, data, state := catalog.registry, mapKeyspace{values: make(map[string][]byte)}, knowledge.NotSynced
			catalog.replica.Store(&Replica{data, func() knowledge.State { return state }})
			r.attach(catalog.replica.Load())
			r.finishStart()
			r.repair()
			if err := catalog.register(client.Service{Name: "mq"}, client.RegisterOptions{}); err != nil || data.values[own] != nil {
				t.Fatalf("%s: before the initial sync: %v, and published %s", name, err, data.values[own])
			}
			if c.key == "" {
				time.Sleep(indexSyncTimeout)
			} else {
				data.values[c.key], state = []byte(c.value), knowledge.Synced
			}
			r.repair()
			if got := decodeRecord(own, data.values[own]); got == nil || got.Created != c.want(clockIndex()) {
				t.Errorf("%s: published %s, want the index %d", name, data.values[own], c.want(clockIndex()))
			}
		})
	}
}
