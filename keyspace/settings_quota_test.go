package keyspace

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
)

// Expired values stay in memory until they are collected, which takes a day if their
// writer has failed. They take no quota meanwhile, and overwriting one frees none.
func TestExpiredValuesTakeNoQuota(t *testing.T) {
	for name, settings := range map[string]client.KeyspaceSettings{"bytes": {MaxBytes: 10}, "keys": {MaxKeys: 1}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				k := openEmpty(testEnv())
				defer k.Close()
				mustSetSettings(t, k, time.Now(), settings)
				wantFull := func(key string) {
					t.Helper()
					if _, err := k.Put(t.Context(), key, []byte("1234567"), nil); !errors.Is(err, client.ErrFull) {
						t.Errorf("Put(%s) = %v, want ErrFull", key, err)
					}
					change := client.Change{Verb: client.VerbPut, Key: key, Value: []byte("1234567")}
					if _, err := k.Update(t.Context(), []client.Change{change}, nil); !errors.Is(err, client.ErrFull) {
						t.Errorf("Update(%s) = %v, want ErrFull", key, err)
					}
				}
				put(t, k, "old", "1234567", &client.PutOptions{TTL: time.Second})
				wantFull("new")
				time.Sleep(2 * time.Second)
				k.Tick(time.Now())
				put(t, k, "new", "1234567", nil)
				wantFull("old")
				time.Sleep(2 * collectAfter)
				k.Tick(time.Now())
				wantFull("old") // collecting the value does not free its quota a second time
			})
		})
	}
}
