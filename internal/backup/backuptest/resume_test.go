package backuptest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// fillLog appends n entries to a log, and returns them in the format of wantContents.
func fillLog(t *testing.T, m *nodetest.Machine, key string, n int) string {
	entries := make([]string, n)
	for i := range entries {
		update(t, m, appendTo(key, fmt.Sprint(i)))
		entries[i] = fmt.Sprintf("%s=%d", key, i)
	}
	return strings.Join(entries, " ")
}

func TestResumedRestoreFinishesLog(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		want := fillLog(t, d.lost, "log", 2*client.MaxUpdateChanges+1)
		s, m := save(t, d.lost), d.rebuild()
		updates := 0
		_, messages, err := s.restore(m, backup.RestoreOptions{}, func() error {
			if updates++; updates > 1 {
				return context.Canceled
			}
			return nil
		})
		if err == nil || !strings.Contains(messages, "the restore is incomplete") {
			t.Fatalf("got %v and the messages %q, want a reported interruption", err, messages)
		}
		d.restore(s, m, backup.WinsMissing)
		wantContents(t, m, want)
	})
}

func TestRestoreOfMissingKeysListsIncompleteOnes(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		write := func(m *nodetest.Machine, prefix string, n int64) {
			update(t, m, add(client.VerbCounterAdd, prefix+"counter", n), appendTo(prefix+"log", fmt.Sprint(n)))
		}
		write(d.lost, "new/", 100)
		write(d.lost, "restored/", 100)
		update(t, d.lost, appendTo("new/expiring", "1"), client.Change{Verb: client.VerbExpire, Key: "new/expiring", TTL: time.Hour})
		s, m := save(t, d.lost), d.rebuild()
		write(m, "restored/", 100)
		write(m, "restored/", 1)
		write(m, "new/", 1)
		update(t, m, appendTo("new/expiring", "1"))
		_, messages, err := s.restore(m, backup.RestoreOptions{Wins: backup.WinsMissing}, noHook)
		if err != nil || strings.Count(messages, `skipped "new/`) != 3 || strings.Contains(messages, "restored/") {
			t.Errorf("got %v and the messages %q, want only the three new keys listed", err, messages)
		}
	})
}

// Together, and the first one alone, the logs have more cells than one update can delete.
func TestRestoreReplacesFullLogs(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		m := d.lost
		update(t, m, appendTo("a", "saved"), appendTo("b", "saved"), appendTo("c", "saved"))
		s := save(t, m)
		update(t, m, add(client.VerbLogCap, "a", crdt.MaxLogCap))
		for _, key := range []string{"a", "b", "c"} {
			fillLog(t, m, key, crdt.MaxLogCap)
		}
		d.restore(s, m, backup.WinsBackup)
		wantContents(t, m, "a=saved b=saved c=saved")
	})
}

func TestRejectedReplacementKeepsLog(t *testing.T) {
	runDisaster(t, func(t *testing.T, d *disaster) {
		m := d.lost
		update(t, m, appendTo("log", "saved"))
		s := save(t, m)
		update(t, m, appendTo("log", "new"))
		s.intercept = func(call *client.Call) (*client.Reply, error) {
			if slices.ContainsFunc(call.Steps, func(c client.Change) bool { return c.Verb == client.VerbLogAppend }) {
				return nil, client.ErrTooLarge // as for an entry that exceeds the keyspace's limit
			}
			return nil, nil
		}
		if _, _, err := s.restore(m, backup.RestoreOptions{Wins: backup.WinsBackup}, noHook); !errors.Is(err, client.ErrTooLarge) {
			t.Errorf("got %v, want the node's error", err)
		}
		wantContents(t, m, "log=saved log=new")
	})
}
