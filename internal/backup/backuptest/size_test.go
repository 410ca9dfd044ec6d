package backuptest

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func sizeOf(t *testing.T, m *nodetest.Machine) int64 {
	t.Helper()
	info, err := client.NewKeyspace(m.Node.API(), "ks").Info(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return info.Bytes
}

func limitSize(t *testing.T, m *nodetest.Machine, bytes int64) {
	t.Helper()
	if _, err := m.Node.API().Call(t.Context(), &client.Call{Op: client.OpSettings, Keyspace: "ks", Settings: &client.SettingsChange{MaxBytes: &bytes}}); err != nil {
		t.Fatal(err)
	}
}

// A keyspace that was at its size limit still accepts the writes that do not grow a value.
func TestRestoreDoesNotGrowKeyspace(t *testing.T) {
	const counters = 300 // enough for the store to load some in a block
	for _, target := range []string{"new cluster", "deleted keys", "removed keyspace"} {
		t.Run(target, func(t *testing.T) {
			runDisaster(t, func(t *testing.T, d *disaster) {
				m := d.lost
				write := func() {
					for i := range counters {
						update(t, m, add(client.VerbCounterAdd, fmt.Sprint("counter", i), 1))
					}
					update(t, m, appendTo("log", "entry"))
				}
				update(t, m, add(client.VerbLogCap, "log", 2), appendTo("log", "entry"))
				write()
				want := sizeOf(t, m)
				limitSize(t, m, want)
				d.converge()
				s := save(t, m)
				switch target {
				case "new cluster":
					m = d.rebuild()
					d.restore(s, m, "")
				case "deleted keys":
					for i := range counters {
						update(t, m, del(fmt.Sprint("counter", i)))
					}
					d.restore(s, m, backup.WinsMissing)
				default:
					if err := m.Node.RemoveKeyspace(t.Context(), "ks"); err != nil {
						t.Fatal(err)
					}
					nodetest.Settle(10 * time.Second)
					if _, err := m.Node.RestoreKeyspace(t.Context(), "ks", nil); err != nil {
						t.Fatal(err)
					}
				}
				restart := func() {
					m.Stop()
					m.Start()
				}
				for i, step := range []func(){func() {}, restart, write, restart} {
					step()
					if sizeOf(t, m) != want {
						t.Fatalf("step %d: got %d bytes, want %d", i, sizeOf(t, m), want)
					}
				}
			})
		})
	}
}

func TestExpiredRestoredCountersFreeTheirQuotaOnce(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		const ttl, limit = 10 * time.Minute, 1000
		expires := time.Now().Add(ttl)
		for i := range 100 {
			key := fmt.Sprint("counter", i)
			update(t, d.lost, add(client.VerbCounterAdd, key, 1), client.Change{Verb: client.VerbExpire, Key: key, TTL: ttl})
		}
		s, m := save(t, d.lost), d.rebuild()
		d.restore(s, m, "")
		limitSize(t, m, limit)
		nodetest.Settle(time.Until(expires) + 10*time.Second) // the cells are hidden, but not yet collected
		ks := client.NewKeyspace(m.Node.API(), "ks")
		if _, err := ks.Put(t.Context(), "k", make([]byte, limit), nil); !errors.Is(err, client.ErrFull) {
			t.Errorf("one byte over the limit: got %v, want ErrFull", err)
		}
		if _, err := ks.Put(t.Context(), "k", make([]byte, limit-1), nil); err != nil {
			t.Errorf("at the limit: %v", err)
		}
	})
}

func TestRestoreWarnsOfFullKeyspace(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		update(t, d.lost, put("k", strings.Repeat("v", 2000)))
		limitSize(t, d.lost, 1024)
		s, m := save(t, d.lost), d.rebuild()
		if _, messages, err := s.restore(m, backup.RestoreOptions{}, noHook); err != nil || !strings.Contains(messages, "limit of 1024; raise the limit with 'meshkv keyspace set ks --max-bytes") {
			t.Errorf("got %v and the messages %q, want a warning", err, messages)
		}
	})
}

// The entries fill each update by their size, not by their number.
func TestRestoreOfLogWithLargeEntries(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		var want []string
		for i := range 1000 {
			entry := fmt.Sprintf("%0300d", i)
			update(t, d.lost, appendTo("log", entry))
			want = append(want, "log="+entry)
		}
		s, m := save(t, d.lost), d.rebuild()
		d.restore(s, m, "")
		wantContents(t, m, strings.Join(want, " "))
	})
}
