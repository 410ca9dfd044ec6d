//go:build unix

package node_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/cputime"
	"github.com/meshkv/meshkv/node"
)

// BenchmarkHistory measures overwrites of 32 B keys with 100 B values at a single node, with and
// without history. The CPU time includes the client and all background work. Run it with:
//
//	go test ./node -run xxx -bench 'History$' -benchtime 5s -count 5
func BenchmarkHistory(b *testing.B) {
	keys, value := make([]string, 100_000), make([]byte, 100)
	for i := range keys {
		keys[i] = fmt.Sprintf("%032d", i)
	}
	usage := func() (u syscall.Rusage) {
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
			b.Fatal(err)
		}
		return u
	}
	bytesWritten := func() int64 { return 512 * int64(usage().Oublock) } // on Linux
	for _, via := range []string{"embedded", "remote"} {
		for _, history := range []string{"0", "24h"} {
			b.Run(via+"/history="+history, func(b *testing.B) {
				n := must(node.Start(b.Context(), node.Config{Name: "n", Bind: "127.0.0.1:0", HTTP: "127.0.0.1:0", DataDir: b.TempDir()}))
				defer n.Stop(b.Context())
				must(n.ChangeSettings(b.Context(), "ks", client.SettingsChange{History: &history}))
				ks := must(n.Keyspace(b.Context(), "ks"))
				put := func(key string) {
					for {
						if _, err := ks.Put(b.Context(), key, value, nil); !errors.Is(err, client.ErrOverloaded) {
							must(0, err)
							return
						}
						time.Sleep(time.Millisecond)
					}
				}
				for _, key := range keys {
					put(key)
				}
				if via == "remote" {
					c := must(client.Dial(b.Context(), n.APIAddr(), nil))
					defer c.Close()
					ks = must(c.Keyspace(b.Context(), "ks"))
					b.SetParallelism(32)
				}
				b.ResetTimer()
				start, written := cputime.Used(), bytesWritten()
				b.RunParallel(func(pb *testing.PB) {
					for pb.Next() {
						put(keys[rand.IntN(len(keys))])
					}
				})
				b.StopTimer()
				b.ReportMetric(float64(cputime.Used()-start)/float64(b.N), "cpu-ns/op")
				time.Sleep(time.Second) // let the queues drain
				b.ReportMetric(float64(bytesWritten()-written)/float64(b.N), "disk-B/op")
				runtime.GC()
				runtime.GC()
				var m runtime.MemStats
				runtime.ReadMemStats(&m)
				b.ReportMetric(float64(m.HeapAlloc>>20), "heap-MiB")
				if _, err := n.GetAt(b.Context(), "ks", keys[0], client.Moment{Ago: 1200 * time.Millisecond}); history != "0" && err != nil && b.N > len(keys) {
					b.Errorf("the history has not kept up: %v", err)
				}
			})
		}
	}
}
